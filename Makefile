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

.PHONY: help demo run build programs install deb release consul test verify integration soak seeded containers bench scale lint images up down clean \
	etcd packages apidiff process unit modules vulnerabilities
.NOTPARALLEL:

help: ## list the targets
	@sed -n 's/^\([a-z]*\):.*## /  make \1	/p' Makefile | expand -t 20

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

# Under `sudo`, Go may be out of reach. Then it installs what `make build` has built.
PREFIX ?= /usr/local
DOCS = $(DESTDIR)$(PREFIX)/share/doc/ringkv
BASH_COMPLETIONS := share/bash-completion/completions
# Debian's zsh looks in site-functions only below /usr/local, so the package uses another directory.
ZSH_COMPLETIONS := share/zsh/site-functions
# The manual links to these. They are installed below pages/, in the layout of the repository.
PAGES = README.md $(filter-out bin/% data/%,$(wildcard */README.md */*/README.md)) \
	$(wildcard deploy/docs/*.md deploy/*.yaml deploy/*.hcl deploy/*.json deploy/package/ringkv-*.service) \
	deploy/bench/bench.svg gateway/page/page.png
install: $(if $(shell command -v go 2>/dev/null),programs) ## install the programs below PREFIX=/usr/local, and that below DESTDIR
	install -d $(DESTDIR)$(PREFIX)/bin $(addprefix $(DOCS)/pages/,$(sort $(dir $(PAGES))))
	install -m 755 $(addprefix $(INTO)/,kvnode kvgateway ringkv) $(DESTDIR)$(PREFIX)/bin
	install -d $(addprefix $(DESTDIR)$(PREFIX)/,$(BASH_COMPLETIONS) $(ZSH_COMPLETIONS))
	install -m 644 deploy/ringkv/completion/ringkv.bash $(DESTDIR)$(PREFIX)/$(BASH_COMPLETIONS)/ringkv
	install -m 644 deploy/ringkv/completion/_ringkv $(DESTDIR)$(PREFIX)/$(ZSH_COMPLETIONS)
	install -m 644 LICENSE $(addprefix deploy/,alerts.yaml dashboard.json) $(DOCS)
	@for page in $(PAGES); do install -m 644 $$page $(DOCS)/pages/$$page || exit; done
	sed 's|](\([^#):][^):]*\))|](pages/deploy/\1)|g' deploy/README.md >$(DOCS)/README.md
	chmod 644 $(DOCS)/README.md

# A Debian version must begin with a digit, and grow from build to build. A VERSION that is a number of
# its own, as from a tag, is used as it is. Any other gets NUMBER and the commit's time in front.
# A tilde sorts before the end of a version: 1.0.0~~dev < 1.0.0~alpha < 1.0.0~rc1 < 1.0.0.
TAGGED = $(shell echo '$(filter-out $(NUMBER)+%,$(VERSION))' | grep -E '^(v[0-9]|[0-9]+\.)' | sed 's/^v//')
DATED = $(NUMBER)+$(shell TZ=UTC git log -1 --format=%cd --date=format-local:%Y%m%d%H%M%S 2>/dev/null \
	|| echo 0)+$(VERSION:$(NUMBER)+%=%)
DEBIAN = $(shell echo '$(or $(TAGGED),$(DATED))' | sed -E 's/-dev/~~dev/; s/-(alpha|beta|rc)/~\1/; s/-/+/g')
ARCH ?= $(shell go env GOARCH)
FOR = VERSION=$(VERSION) GOOS=$(1) GOARCH=$(2) INTO=bin/$(1)-$(2) DESTDIR=bin/tree PREFIX=

deb: ## build a Debian package in bin/release/, for this machine or ARCH=arm64
	@rm -rf bin/tree && mkdir -p bin/release
	$(MAKE) install $(call FOR,linux,$(ARCH)) ZSH_COMPLETIONS=share/zsh/vendor-completions
	cd deploy/package && CGO_ENABLED=0 go build -trimpath -o ../../bin/nfpm github.com/goreleaser/nfpm/v2/cmd/nfpm
	ARCH=$(ARCH) VERSION=$(DEBIAN) bin/nfpm package -f deploy/package/nfpm.yaml -p deb -t bin/release/

release: ## build all for Linux and macOS, amd64 and arm64, in bin/release/
	rm -rf bin/release
	set -e; for arch in amd64 arm64; do $(MAKE) deb ARCH=$$arch VERSION=$(VERSION); for os in linux darwin; do \
		$(MAKE) install $(call FOR,$$os,$$arch); \
		(cd bin/tree && tar --owner=0 --group=0 -czf ../release/ringkv_$(VERSION)_$${os}_$$arch.tar.gz \
			bin/* share/doc/ringkv $(BASH_COMPLETIONS)/ringkv $(ZSH_COMPLETIONS)/_ringkv); \
	done; done
	cd bin/release && sha256sum * >SHA256SUMS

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

# Images are tagged with their version. With REGISTRY, bin/ also gets the manifests that name them.
# Only images for this machine's CPU are also tagged dev, which is what `make up` runs.
# If the image of Consul can't be pulled, one is made from the program in bin/.
images: REGISTRY =
images: TAG = $(subst /,-,$(subst +,-,$(VERSION)))
images: IMAGE = $(REGISTRY:%=%/)ringkv/$(1):$(TAG)
images: CROSS = $(filter-out $(shell go env GOHOSTARCH),$(ARCH))
images: DOCKER_BUILD = docker build -q $(if $(CROSS),--platform linux/$(ARCH),-t ringkv/$(1):dev) \
	-t $(call IMAGE,$(1)) --label org.opencontainers.image.version=$(VERSION) \
	--target $(1) -f deploy/Dockerfile bin/image
# The image of the client gets this machine's CA certificates, unless CA_BUNDLE names others.
images: CA_BUNDLE = $(firstword $(wildcard /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt \
	/etc/ssl/ca-bundle.pem /etc/ssl/cert.pem))
images: consul ## build the images ringkv/node, ringkv/gateway, ringkv/cli and ringkv/consul; takes REGISTRY and ARCH
	@mkdir -p bin/image/empty
	GOOS=linux GOARCH=$(ARCH) $(SHIP) -o bin/image/kvnode ./node
	GOOS=linux GOARCH=$(ARCH) $(SHIP) -o bin/image/kvgateway ./gateway
	GOOS=linux GOARCH=$(ARCH) $(BUILD) -o bin/image/ringkv ./deploy/ringkv
	@test -n "$(CA_BUNDLE)" || { echo "there are no CA certificates here: name a file in CA_BUNDLE" >&2; exit 1; }
	install -m 644 $(CA_BUNDLE) bin/image/ca-certificates.crt
	$(call DOCKER_BUILD,node)
	$(call DOCKER_BUILD,gateway)
	$(call DOCKER_BUILD,cli)
	@if docker image inspect $(CONSUL_IMAGE) >/dev/null 2>&1 || docker pull -q $(CONSUL_IMAGE) 2>/dev/null; then \
		docker tag $(CONSUL_IMAGE) ringkv/consul:dev; \
	else cp "$$(command -v consul)" bin/image/ && \
		docker build -q -t ringkv/consul:dev --target consul -f deploy/Dockerfile bin/image; fi
	@test -z "$(REGISTRY)" || { for file in kubernetes.yaml nomad.hcl nomad-backup.hcl; do \
		sed 's|registry.example/ringkv/\([a-z]*\):VERSION|$(call IMAGE,\1)|' deploy/$$file >bin/$$file || exit; \
		done; echo "bin/kubernetes.yaml and bin/nomad*.hcl name these images. Push them first:"; \
		printf '  docker push %s\n' $(call IMAGE,node) $(call IMAGE,gateway) $(call IMAGE,cli); }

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
