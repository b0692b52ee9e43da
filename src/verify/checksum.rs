//! PostgreSQL's page checksum, as `storage/checksum_impl.h` defines it: 32 interleaved FNV-1a hashes with an additional shift.

use crate::files::PageBytes;

const LANES: usize = 32;
const PRIME: u32 = 16_777_619;
#[rustfmt::skip]
const SEEDS: [u32; LANES] = [
    0x5B1F_36E9, 0xB852_5960, 0x02AB_50AA, 0x1DE6_6D2A, 0x79FF_467A, 0x9BB9_F8A3, 0x217E_7CD2, 0x83E1_3D2C,
    0xF8D4_474F, 0xE39E_B970, 0x42C6_AE16, 0x9932_16FA, 0x7B09_3B5D, 0x98DA_FF3C, 0xF718_902A, 0x0B1C_9CDB,
    0xE58F_764B, 0x1876_36BC, 0x5D7B_3BB1, 0xE73D_E7DE, 0x92BE_C979, 0xCCA6_C0B2, 0x304A_0979, 0x85AA_43D4,
    0x7831_25BB, 0x6CA8_EAA2, 0xE407_EAC6, 0x4B5C_FC3E, 0x9FBF_8C76, 0x15CA_20BE, 0xF2CA_9FD3, 0x959B_D756,
];

/// Returns the checksum of a page whose checksum field is zero.
pub(crate) fn checksum(page: &PageBytes, block: u32) -> u16 {
    let mut sums = SEEDS;
    let mut mix = |row: &[u8; 4 * LANES]| {
        for (sum, word) in sums.iter_mut().zip(row.as_chunks().0) {
            let mixed = *sum ^ u32::from_ne_bytes(*word);
            *sum = mixed.wrapping_mul(PRIME) ^ (mixed >> 17);
        }
    };
    page.as_chunks().0.iter().for_each(&mut mix);
    [[0; 4 * LANES]; 2].iter().for_each(mix);
    (sums.iter().fold(block, |all, sum| all ^ sum) % 65_535 + 1) as u16
}
