# Start with `make demo` or `make test`. The targets are implemented in scripts/ and bench/.

.PHONY: demo demo-lab ui docs package image check test lint test-lab test-all test-long test-kernels test-arm64 test-kubernetes test-upgrade test-ansible test-keycloak soak chaos simulate bench conformance generate deny

demo: ## Build, then start three nodes on 127.0.0.1-3 with demo endpoints, traffic and the dashboard
	@scripts/demo.sh

demo-lab: ## As root: three nodes in network namespaces with a download that survives a power cut
	@scripts/demo-lab.sh

ui: ## Build the dashboard into web-ui/dist; the next cargo build embeds it
	@scripts/ui.sh

docs: ## Build the manual as a searchable site in target/manual, and check its links
	@scripts/docs.py

package: ## Build a Debian package, an RPM, a tarball, an SBOM and a signed apt repository in target/package; takes PACKAGE_ARCH (deploy/README.md)
	@scripts/package.sh

image: ## Build an OCI image archive in target/package (docs/start/containers.md)
	@scripts/prerequisites.sh && scripts/ui.sh && cargo build --release --locked --package guideway-node --bin guideway
	@scripts/image.py $${CARGO_TARGET_DIR:-target}/release/guideway $${CARGO_TARGET_DIR:-target}/package

check: ## Tests, lints and format of the changed crates: the quick check before a commit; takes BASE
	@scripts/check.sh

test: ## Run the tests that need neither root nor a system package; takes FILTER (docs/development/tests.md)
	@scripts/test.sh

lint: ## Check formats, lints, types, generated files and the manual; installs its linters
	@scripts/lint.sh

test-lab: ## As root: the gate, with real servers in network namespaces; FILTER selects other tests instead
	@scripts/test-lab.sh

test-all: ## As root: every test, in parts of at most 20 minutes; takes PART
	@scripts/test-all.sh

test-long: ## As root: the parts of test-all with the slow tests, and rustdoc
	@PART='crates failover dashboard roles rest' scripts/test-all.sh

test-kernels: ## As root: NIC drivers, bonds and bad links under Debian's kernels in QEMU; takes FILTER (docs/development/kernel-tests.md)
	@PART='kernel-bonds kernel-links kernel-packets kernel-6.1 kernel-6.12' scripts/test-all.sh

test-arm64: ## As root: cross-build the packages, and run an arm64 node under QEMU beside native ones (docs/development/kernel-tests.md)
	@scripts/test-arm64.sh

test-kubernetes: ## As root: test against a real Kubernetes control plane, installed with micromamba
	@PART=kubernetes scripts/test-all.sh

test-upgrade: ## Upgrade a real cluster from the last release, built from git or named by PREVIOUS; as root also in place
	@scripts/test-upgrade.sh

test-ansible: ## As root: lint the Ansible role, and run it against containers with systemd and SSH (docs/start/ansible.md)
	@PART=ansible scripts/test-all.sh

test-keycloak: ## Single sign-on against Keycloak, which Maven downloads; needs Java 25 (docs/tasks/sso.md)
	@scripts/test-keycloak.sh

soak: ## As root: the long versions of the tests; takes STEPS (scripts/soak.sh)
	@scripts/soak.sh

chaos: ## As root: inject faults into a real cluster; takes SEED, MINUTES, SCENARIO and more (docs/development/correctness.md)
	@scripts/chaos.sh

simulate: ## Run a deterministic simulation; takes SIMULATION, SEEDS, FIRST and more (docs/development/correctness.md)
	@scripts/simulate.sh

bench: ## List the benchmarks, or run one with ARGS='NAME [ARGUMENT...]'; takes GUIDEWAY_BIN (bench/README.md)
	@bench/run.sh $(ARGS)

conformance: ## Run the Gateway API's conformance suite and write its report to docs/conformance
	@scripts/conformance.sh --report

generate: ## Write the files that are generated from code
	@bash -c 'source scripts/test-build.sh && build_tests --bin guideway --example schemas' && scripts/generated.sh && scripts/ui.sh --types

deny: ## Check advisories, licences and bans with cargo-deny
	@scripts/deny.sh
