# ringkv. `make` lists the targets. All of them need Go. Images, up and down need Docker too.

NODES ?= 3
CONSUL_IMAGE ?= hashicorp/consul:1.22
export CONSUL_IMAGE
# The version is the number in the source with the commit, such as 0.5.0-dev+b74dc93, as after a plain
# `go build`. A git tag such as v1.2.3 takes precedence, and VERSION= over both.
NUMBER := $(shell sed -n 's/^const number = "\(.*\)"/\1/p' gateway/settings/version.go)
COMMIT := $(shell git describe --always --dirty --abbrev=7 --exclude '*' 2>/dev/null)
VERSION := $(shell git describe --tags --dirty --match 'v[0-9]*' 2>/dev/null || echo $(NUMBER)$(COMMIT:%=+%))

LINK := -s -w -X main.version=$(VERSION)
# nomsgpack leaves out a codec of gin that nobody here uses: a tenth of the program.
BUILD_FLAGS := -trimpath -tags nomsgpack -ldflags "$(LINK)"
BUILD := CGO_ENABLED=0 go build $(BUILD_FLAGS)
# What is shipped is 12 to 29 % faster on two cores if sysmon, a thread of Go's runtime, never sleeps:
# https://go.dev/issue/18236. It stays awake to trace the scheduler. 2147483647 ms are 25 days, so the
# price is a line "SCHED ..." on stderr as often, and at each start on a machine that is up for longer.
SHIP := CGO_ENABLED=0 go build -trimpath -tags nomsgpack -ldflags "$(LINK) -X runtime.godebugDefault=schedtrace=2147483647"
COMPOSE = $(shell if command -v docker-compose >/dev/null; then echo docker-compose; else echo docker compose; fi) \
	-p ringkv -f deploy/compose.yaml

# The programs and tests find here what was built. A Consul that is installed comes first.
export PATH := $(PATH):$(CURDIR)/bin

.PHONY: help demo run build programs consul test verify integration soak seeded containers bench scale lint up down \
	clean etcd packages apidiff process unit modules vulnerabilities
.NOTPARALLEL:

help: ## list the targets
	@sed -n 's/^\([a-z]*\):.*## /  make \1	/p' $(MAKEFILE_LIST) | expand -t 20

# One go build compiles and links all four programs in parallel, and names them after their folders.
# They stay in bin/demo/ because they lack SHIP's setting, so `make install` must not find them.
demo: ## try ringkv with Go alone: three nodes and a gateway, no Consul; Ctrl-C stops them
	@echo "building ringkv. The first build takes about a minute on two cores."
	@CGO_ENABLED=0 deploy/run/build.sh bin/demo/ $(BUILD_FLAGS) ./node ./gateway ./deploy/ringkv ./deploy/run
	@ln -sf node bin/demo/kvnode && ln -sf gateway bin/demo/kvgateway && install bin/demo/ringkv bin/
	@exec bin/demo/run -demo $(ARGS)

run: build consul ## start Consul, NODES=3 nodes and a gateway here; Ctrl-C stops them
	@exec bin/run -nodes $(NODES)

build: programs ## build the programs into bin/
	$(BUILD) -o bin/run ./deploy/run

INTO := bin
programs:
	$(SHIP) -o $(INTO)/kvnode ./node
	$(SHIP) -o $(INTO)/kvgateway ./gateway
	$(BUILD) -o $(INTO)/ringkv ./deploy/ringkv

include deploy/release.mk

consul:
	@deploy/consul/install.sh bin

# The simulation runs a whole cluster in fake time. Each seed is another history. `make test` runs the
# first SEEDS, without the rare ones that have all 4,096 slots; `make verify` runs the first 150
# and those that once failed. Only `make verify` builds the runtime on which a seed repeats, which takes
# two minutes of CPU. The others use Go's stock runtime, whose interleavings differ from run to run.
SEEDS := 24
# `make lint` runs go vet. go test would repeat it, on all dependencies and for each kind of build.
TEST := go test -vet=off
# These tests start real clusters, one after the other: they measure how long clients wait.
CLUSTERS := $(TEST) -count=1 -p 1 -tags integration ./integration/containers ./integration/processes
# These play hours of several nodes. With the race detector they would take a third of `make verify`.
HOURS := TestNothingComesBack|TestCollectionDeletesNoKey|TestNothingIsCollected|TestCollectionIsCutOff|TestWhatIsSaidOfThePast|TestLyingReplica
# These send so many requests for one key that they are slow with the race detector.
DUELS := TestAFleetOfGatewaysOnOneKey|TestABusyGatewayStarvesNoFencedWrite
# These unpack 240 MB of data directories, which is slow with the race detector.
LARGE := Released/3b7a25c|TestHistoryAndTLSKeysOfReleased

# With fake time on several threads, the race detector itself may crash: https://go.dev/issue/78156.
# It finds races by the missing order between goroutines, so one thread will do. One go test runs all
# packages, which keeps the other cores busy.
RACE := $(TEST) -tags nomsgpack -timeout 40m -race -cpu 1

# These take over a minute of CPU together. `make test` leaves them to `make packages`, which CI runs.
EXHAUSTIVE := TestNeverServesDamage|TestLinearizableWhileTheRingChanges|TestLinearizableWhereWritesMeet
# The slowest packages start first. Otherwise the last one would run alone for a minute.
SLOWEST := ./node/store/jsonstore ./node ./gateway/coordinator ./node/repair
SKIP :=

# All that `make test` runs after `packages` is also part of `make verify`. .ci/run relies on that.
test: SKIP = -skip '$(EXHAUSTIVE)'
test: packages ## prove what the README promises: 10 minutes on two cores
	$(TEST) ./integration/simulation -skip 'TestRepeats|TestAGatewayDiesAtEachStep' -seeds $(SEEDS) -fewslots
	$(CLUSTERS)

packages: consul
	$(TEST) $(SKIP) $(SLOWEST) $$(go list ./... | grep -v integration/simulation)

verify: integration ## dig deeper: more histories, races, real disks, links and containers
	cd integration/simulation && $(TEST) -timeout 40m -runtime repeating -seeds 150 -regressions
	$(TEST) ./integration/model/...
	$(RACE) -skip '$(HOURS)|$(DUELS)|$(LARGE)' $$(go list ./... | grep -v 'integration/')
	go test -count=1 -timeout 40m ./integration/seeded -planted 20

integration: consul ## run all tests with real containers and processes: about half an hour
	$(CLUSTERS) -timeout 60m -args -long

containers: consul ## break containers, their disks and their network
	go test -count=1 -timeout 40m -tags integration ./integration/containers -args -long

.PHONY: tools
tools: consul ## run Patroni, Terraform and Vault's storage backend on ringkv
	@command -v patroni >/dev/null && ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || \
		{ echo "this needs Patroni: apt-get install patroni python3-consul postgresql" >&2; exit 1; }
	integration/clients/build.sh bin/tools
	go test -count=1 -timeout 20m -v -tags integration ./integration/processes -run '^TestTool' \
		-args -tools $(CURDIR)/bin/tools

MINUTES ?= 60
# The first seed is the time, so that each soak tries new ones. FROM= names another.
FROM := $(shell date +%s)
soak: consul ## run new seeds of the simulation and the models, then break three things at once for MINUTES=60
	$(TEST) -timeout 0 ./integration/simulation -run '^TestSimulation$$' -runtime stock -from $(FROM) -seeds 500
	$(TEST) -timeout 0 ./integration/model -from $(FROM) -runs 200000
	$(TEST) -timeout 0 ./integration/model/locks -from $(FROM) -runs 50000
	$(TEST) -timeout 0 ./integration/model/moves -from $(FROM) -runs 50000
	$(TEST) -timeout 0 ./integration/model/transactions -from $(FROM) -runs 500000
	go test -count=1 -timeout 0 -v -tags integration ./integration/processes \
	-run TestAnyThreeFaultsLoseNothing -args -minutes $(MINUTES)

seeded: ## put each known bug into a copy of the source: a test must fail; 16 minutes
	go test -count=1 -timeout 0 -v ./integration/seeded -planted 1

# If etcd can't be built, it is left out. The program that asks it shall not slow it down: hence SHIP.
etcd:
	@test -x bin/etcd || echo "building etcd from source, once. That takes about a minute on two cores."
	@cd deploy/bench/etcd && $(SHIP) -o ../../../bin/etcdload . && CGO_ENABLED=0 go build -trimpath \
		-ldflags "-s -w" -o ../../../bin/etcd go.etcd.io/etcd/server/v3 || true

bench: build consul etcd ## measure beside Consul's KV and etcd: 20 minutes; TRY=1 for a quick look
	@command -v wrk >/dev/null || { echo "wrk makes the load: apt-get install wrk" >&2; exit 1; }
	$(BUILD) -o bin/bench ./deploy/bench
	@exec bin/bench $(if $(TRY)$(SHORT),-try -rounds 1 -each 1s) $(ARGS)

scale: build consul ## measure watches, lists and overload at fleet size
	$(BUILD) -o bin/bench ./deploy/bench
	@exec bin/bench -scale $(ARGS)

.PHONY: reference
reference: ## regenerate deploy/docs/reference.md from the programs' help and metrics
	go test -count=1 ./integration -run TestReferenceIsUpToDate -update

# deploy/lint/api has the exported Go names of each release: integration/README.md says how to add one.
# apidiff exits with status 0 whatever it finds, so its output decides. It also reports a main package
# that has moved, though nobody can import one.
apidiff:
	cd deploy/lint && go build -o ../../bin/lint/ golang.org/x/exp/cmd/apidiff
	@for api in deploy/lint/api/*.zip; do \
		changes=$$(bin/lint/apidiff -m -incompatible $$api ringkv) || exit; \
		changes=$$(echo "$$changes" | grep -vx -e "- package ringkv/gateway/ringkv: removed"); \
		test -z "$$changes" || { printf '%s\n' "incompatible with $$api:" "$$changes" \
			"Keep the released names as they were, and add new ones beside them." >&2; exit 1; }; \
	done

# ST1005 wants errors to begin with a small letter. Consul has a capital one.
lint: apidiff ## check format, vet, staticcheck, errcheck, Go API, go.mod files, manifests, known vulnerabilities
	@files=$$(gofmt -l .); test -z "$$files" || { echo "gofmt -w these:" $$files >&2; exit 1; }
	go vet -tags integration ./...
	cd deploy/lint && go build -o ../../bin/lint/ tool
	bin/lint/staticcheck -checks inherit,-ST1005 -tags integration ./...
	bin/lint/errcheck -tags integration -ignoretests -exclude deploy/lint/errcheck.txt ./...
	cd deploy/bench/etcd && go vet . && ../../../bin/lint/staticcheck . && ../../../bin/lint/errcheck .
	cd deploy/lint && go vet . && go test -count=1 .
	@if command -v promtool >/dev/null; then promtool test rules deploy/alerts_test.yaml; \
	else echo "PROMTOOL DID NOT RUN: apt-get install prometheus"; test -z "$$CI"; fi
	@for m in . deploy/consul deploy/bench/etcd deploy/lint deploy/package integration/clients; do \
		(cd $$m && go mod tidy -diff) || exit; done
	@# Exit status 3 means that something was found. Any other error is a database out of reach.
	@report=$$(bin/lint/govulncheck ./... 2>&1); case $$? in 0) ;; 3) echo "$$report" >&2; exit 1;; \
	*) echo "GOVULNCHECK DID NOT RUN: $$(echo "$$report" | tail -1)";; esac

up: images build ## start three nodes, two gateways and Consul in containers
	$(COMPOSE) up -d
	bin/run -await localhost:8001,localhost:8002
	@echo "gateways on localhost:8001 and 8002, nodes on 5000 to 5002, Consul's UI on" \
		"http://localhost:8500; make down stops it"

down: ## stop what `make up` started; the data stays in Docker's volumes
	$(COMPOSE) down

# These are names of earlier versions.
process: integration
unit modules: test
vulnerabilities: lint

clean: ## remove bin/ and data/: what was built, and what `make run` and `make demo` stored
	rm -rf bin data
