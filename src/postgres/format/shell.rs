//! Reads the shell commands in settings such as `archive_command`, without running them.

/// Splits a command line into its simple commands, and those into words without quotes. A redirection of output is the word `>`.
/// A command substitution stays part of its word.
pub fn simple_commands(line: &str) -> Vec<Vec<String>> {
    let (mut commands, mut words, mut word) = (Vec::new(), Vec::new(), String::new());
    // The characters that close the open quotes and substitutions.
    let (mut open, mut last) = (Vec::new(), ' ');
    let mut characters = line.chars().chain(['\n']);
    while let Some(c) = characters.next() {
        match (open.last().copied(), c) {
            (Some(end), _) if c == end => word.extend(open.pop().filter(|end| matches!(end, ')' | '`'))),
            (Some('\''), _) => word.push(c),
            (_, '\\') => word.extend(characters.next().filter(|next| *next != '\n')),
            (None | Some(')'), '\'' | '"') => open.push(c),
            (inside, '`' | '(') if c == '`' || last == '$' || inside == Some(')') => {
                open.push(if c == '`' { c } else { ')' });
                word.push(c);
            }
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '\t' | '<' | '>' | ';' | '&' | '|' | '(' | ')' | '\n') => {
                words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()));
                match c {
                    '>' => words.push(">".to_owned()),
                    ' ' | '\t' | '<' => {}
                    '&' | '|' if matches!(last, '<' | '>') => {}
                    _ => commands.push(std::mem::take(&mut words)),
                }
            }
            _ => word.push(c),
        }
        last = c;
    }
    commands.push(words);
    commands.retain(|words| !words.is_empty());
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_as_the_shell_splits_it() {
        for (line, expected) in [
            (r#"a 'b; c' "d\"" e\ f#g && h # i"#, r#"a,b; c,d",e f#g / h"#),
            ("a <b >c 2>&1 | d", "a,b,>,c,2,>,1 / d"),
            ("a /$(b $(c; d) ')')/e `f g`; (h)", "a,/$(b $(c; d) ))/e,`f g` / h"),
        ] {
            let commands: Vec<String> = simple_commands(line).iter().map(|words| words.join(",")).collect();
            assert_eq!(commands.join(" / "), expected);
        }
    }
}
