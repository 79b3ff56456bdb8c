# The two commands of this house are `make demo` and `make test`. What they do is in scripts/.

.PHONY: demo demo-lab ui check test test-upgrade soak chaos simulate bench bench-failover conformance generate deny

demo: ## Build, then start three nodes on 127.0.0.1-3 with demo endpoints, traffic and the dashboard
	@scripts/demo.sh

demo-lab: ## As root: three nodes in network namespaces with a floating address, to cut the power of one
	@scripts/demo-lab.sh

ui: ## Build the dashboard into web-ui/dist; the next cargo build embeds it
	@scripts/ui.sh

check: ## Format, lints and unit tests: the quick check before a commit
	@scripts/check.sh

test: ## Install what the tests need and run all of them
	@scripts/test.sh

test-upgrade: ## Upgrade a real cluster from the previous release, built from git or named by PREVIOUS
	@scripts/test-upgrade.sh

soak: ## The long forms of the tests
	@scripts/soak.sh

chaos: ## Break a real cluster of NODES by a schedule that SEED draws, for MINUTES, with CONTROL switched off, under LOAD
	@scripts/chaos.sh

simulate: ## Run SEEDS seeds of a cluster that is made of the pure cores, from FIRST on, with CONTROL in place of a part
	@scripts/simulate.sh

bench: ## What the pure parts cost; with BENCH, a node beside other proxies
	@scripts/bench.sh

bench-failover: ## As root: how long floating addresses take to move, beside keepalived
	@scripts/bench-failover.sh

conformance: ## Run the Gateway API's conformance suite and write its report to docs/conformance
	@scripts/conformance.sh --report

generate: ## Write the files that are generated from code
	@cargo build --package guideway-node && cargo build --package guideway-model --example schemas && scripts/generated.sh && scripts/ui.sh --types

deny: ## Check advisories, licences and bans with cargo-deny
	@scripts/deny.sh
