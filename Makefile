# Development tasks. Only `compare-patroni RECORD=1` edits files of the repository.

CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),target)
BOOK := $(TARGET)/book

# `make setup` installs these tools here, unless they are on the PATH.
TOOLS := $(if $(filter 0,$(shell id -u)),/var/cache,$(or $(XDG_CACHE_HOME),$(HOME)/.cache))/pgfo/conda-forge
WITH_TOOLS := PATH="$$PATH:$(TOOLS)/mdbook/bin:$(TOOLS)/lychee/bin:$(TOOLS)/actionlint/bin"

.PHONY: help setup demo deb rpm release image check lint audit lint-book book doc test test-long test-drivers test-containers upgrade-test compare-patroni model campaign coverage verify

help: ## Lists the targets.
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 17

setup: ## Installs what `make verify` needs: PostgreSQL 14 to 19, systemd, the packaging tools, the linters, mdBook, proxies and monitoring tools.
	@scripts/setup tests

# Naming a small test makes Cargo choose the features of `make test`, so that neither target compiles a crate again.
demo: ## Demonstrates failovers on temporary clusters on this machine.
	@scripts/setup
	$(CARGO) build --locked --bin pgfo --test tidy
	"$(TARGET)/debug/pgfo" demo

deb: ## Builds the Debian package and prints its path. This takes several minutes.
	@CARGO="$(CARGO)" scripts/deb

rpm: ## Builds the RPM package and prints its path. This takes several minutes.
	@CARGO="$(CARGO)" scripts/rpm

release: ## Builds all files of a release for x86-64 and aarch64 into target/dist/. This needs micromamba and `make setup`.
	@CARGO="$(CARGO)" scripts/release

# To use podman and another base: make image ENGINE=podman BUILD_ARGS='--build-arg BASE=docker.io/library/postgres:17-bookworm'
ENGINE ?= docker
IMAGE ?= pgfo
BUILD_ARGS ?=

image: ## Builds the container image. This takes several minutes.
	$(ENGINE) build --file dist/container/Containerfile --tag $(IMAGE) $(BUILD_ARGS) .

check: lint test ## Runs `make lint` and `make test`.

lint: lint-book ## Checks the manual and the formatting, and runs shellcheck, eslint, flake8, actionlint, ansible-lint, the container checks and clippy.
	$(CARGO) fmt --all --check
	grep -rlE --exclude='*.rs' '^#!.*[/ ](ba)?sh$$' .ci contrib dist scripts tests | xargs shellcheck
	NODE_PATH=/usr/share/nodejs eslint --format unix --max-warnings 0 src/http/pages/assets
	flake8 --max-line-length 140 scripts/book scripts/compare-patroni tests/cluster tests/containers tests/drivers tests/hosts contrib/ansible
	$(WITH_TOOLS) actionlint .github/workflows/*.yml
	scripts/lint-ansible
	scripts/lint-containers
	NODE_PATH=/usr/share/nodejs eslint --format unix --max-warnings 0 --no-eslintrc --env node,es2020 --rule '{no-undef: 2, no-unused-vars: 2}' tests/drivers
	$(CARGO) clippy --workspace --all-targets --all-features --locked -- -D warnings
	$(CARGO) clippy --workspace --test '*' --all-features --locked -- -D warnings

audit: ## Checks the dependencies for advisories, licenses and sources. This needs cargo-deny and the internet.
	$(CARGO) deny --locked check advisories licenses sources

lint-book: book ## Builds the manual, and checks its internal links and anchors.
	$(WITH_TOOLS) lychee --offline --include-fragments --no-progress "$(BOOK)/**/*.html"

book: ## Builds the manual as a site with navigation and search, and prints the path of its front page.
	@$(WITH_TOOLS) scripts/book "$(BOOK)"

doc: ## Builds the documentation of the source code, and fails on a warning.
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps --locked

test: ## Tests the rules, the event log, the simulator and real clusters. It installs PostgreSQL if there is none.
	@scripts/setup
	@CARGO="$(CARGO)" scripts/test

test-long: ## Runs the long tests that `make verify` omits.
	@CARGO="$(CARGO)" scripts/test --long

test-drivers: ## Installs four database drivers, and tests their documented settings. This needs root.
	@CARGO="$(CARGO)" scripts/test-drivers

# To play one part or case: make test-containers ONLY=compose, or ONLY=kubernetes/drain
test-containers: ## Installs podman and Kubernetes, and tests the image with Compose and the Helm chart. This needs root.
	@CARGO="$(CARGO)" scripts/test-containers $(ONLY)

# To start from a later commit: make upgrade-test OLD=COMMIT, or set PGFO_OLD_BINARY to its executable.
upgrade-test: ## Replays the event logs of all releases, and tests a rolling upgrade from the last one. This takes several minutes.
	@CARGO="$(CARGO)" scripts/upgrade-test $(OLD)

# To record Patroni's answers for the fast tests: make compare-patroni RECORD=1
compare-patroni: ## Compares the HTTP API with a real Patroni in the same states. This needs root and `make setup`, and takes several minutes.
	$(CARGO) build --locked --bin pgfo
	scripts/compare-patroni $(if $(RECORD),--record) "$(TARGET)/debug/pgfo"

model: ## Runs the model checker on the larger models. This takes several minutes.
	$(CARGO) run --locked --release --example model_campaign

# Choose another FROM for each campaign to cover new seeds: make campaign FROM=500000 FOR=8h
FROM ?= 0
FOR ?= 1h

campaign: ## Simulates consecutive seeds on all cores for an hour, and fails if an invariant is violated.
	$(CARGO) run --locked --release --bin pgfo -- simulate --for $(FOR) --seeds $(FROM)..

coverage: ## Lists the lines of the core that no simulation reaches. This takes several minutes.
	@CARGO="$(CARGO)" scripts/coverage

verify: ## Runs all checks of continuous integration. This needs root on Debian 12, and micromamba.
	@.ci/run
