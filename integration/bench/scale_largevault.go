//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"ringkv/deploy/subprocess"
	"ringkv/hashring/base/poll"
	"ringkv/hashring/protocol/record"
	"ringkv/integration/harness/load"
)

// This file takes a large Vault through a list of phases, each of which begins where the last one has left the cluster.
//
//	ringkv adopt ──► first gateway  ──┬──► Consul
//	vaultClient  ──► second gateway ──┴──► three nodes

const (
	largeVaultKeys, smallVaultKeys = 1_000_000, 20_000
	// journalsFolder holds the bookkeeping of moves.
	journalsFolder = record.WritersPrefix + "moves/"
)

// A vaultPhase is one part of a scenario. An error ends the run.
type vaultPhase func(*vaultRun, context.Context) error

func (s *scale) largeVault(ctx context.Context) error {
	// The client creates 40 keys a second, for some minutes and a time that grows with the number of keys.
	newKeys := 12_000 + s.vaultKeys()/10
	return s.runVault(ctx, s.vaultKeys(), onLoopDisks(newKeys, (*vaultRun).startInConsul),
		(*vaultRun).adopt, (*vaultRun).finish, mirrored((*mirrorRun).accident), (*vaultRun).release)
}

func (s *scale) vaultKeys() int { return cmp.Or(s.keys, sized(s, largeVaultKeys, smallVaultKeys)) }

// A vaultRun is one build's way through the phases.
type vaultRun struct {
	*scale
	d           *deployment
	isReference bool        // the programs are those of -against
	keys        int         // the number of keys that the Vault began with
	vault       *load.Vault // the storage of client; nil while it has no lock
	client      vaultClient
	gateway     endpoint // the client's gateway and token
	consulLevel float64  // Consul's resident memory when it was filled and idle
	// failedRequests fails the scenario after its last phase.
	failedRequests error
	mirrorTarget   *deployment // nil unless the Vault is being mirrored
	phases         []phaseSummary
}

// A commandError says that a command of ringkv has failed. For the programs of -against, that is a result.
type commandError struct{ error }

// runVault runs the phases on a Vault with so many keys, and then again with the programs of -against. start brings up
// the cluster with these keys, and runs before the client exists.
func (s *scale) runVault(ctx context.Context, keys int, start vaultPhase, phases ...vaultPhase) error {
	err := (&vaultRun{scale: s, keys: keys}).runPhases(ctx, s.programs, start, phases)
	if s.against == "" || ctx.Err() != nil {
		return err
	}
	return errors.Join(err, (&vaultRun{scale: s, keys: keys, isReference: true}).runPhases(ctx, s.against, start, phases))
}

func (r *vaultRun) runPhases(ctx context.Context, build string, start vaultPhase, phases []vaultPhase) (err error) {
	if r.d, err = r.newDeployment(setup{build: build, tokens: true}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.d.stop()) }()
	if err := start(r, ctx); err != nil {
		return err
	}
	r.client.ledger = newVaultLedger(r.keys)
	if err := r.openVault(ctx, r.d, r.gateway); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.closeVault(ctx)) }()
	defer r.noteSummary()
	for _, phase := range phases {
		err := phase(r, ctx)
		if errors.Is(err, errNotRestored) && r.isReference {
			r.note(r.label("**failed**"), err.Error())
			return nil
		} else if _, ok := errors.AsType[commandError](err); ok && r.isReference {
			r.note(r.label("**failed**"), err.Error())
			return r.verify(ctx, "the failure", r.gateway)
		} else if err != nil {
			return errors.Join(err, r.failedRequests)
		}
	}
	return r.failedRequests
}

// openVault takes Vault's lock at a gateway of d, and points the client there.
func (r *vaultRun) openVault(ctx context.Context, d *deployment, gateway endpoint) error {
	return subprocess.Await(ctx, "Vault has its lock", func(ctx context.Context) (err error) {
		r.vault, err = load.OpenVault(ctx, gateway.addr, gateway.token, vaultFolder)
		r.client.storage = r.vault
		return err
	}, d.servers()...)
}

// closeVault releases Vault's lock, if the client has it.
func (r *vaultRun) closeVault(ctx context.Context) error {
	if r.vault == nil {
		return nil
	}
	vault := r.vault
	r.vault = nil
	return vault.Close(ctx)
}

// startInConsul fills Consul, and starts a cluster that can adopt the keys.
func (r *vaultRun) startInConsul(ctx context.Context) (err error) {
	d := r.d
	if r.gateway.token, err = d.startVaultConsul(ctx); err != nil {
		return err
	}
	if err := fillConsulWith(ctx, d.consul, r.keys, initialVaultEntry); err != nil {
		return fmt.Errorf("fill Consul: %w", err)
	}
	if err := r.startServers(ctx, "-from-consul="+vaultFolder); err != nil {
		return err
	}
	if err := subprocess.Await(ctx, "the gateways have recorded -from-consul", func(ctx context.Context) error {
		_, err := d.ringkv(ctx, "folders")
		return err
	}, d.servers()...); err != nil {
		return err
	}
	r.consulLevel = d.agent.steadyMemory(ctx)
	return nil
}

// startServers starts the nodes and both gateways, and waits until they are healthy.
func (r *vaultRun) startServers(ctx context.Context, gatewayFlags ...string) (err error) {
	d := r.d
	if err := errors.Join(d.addNode("-trust=loopback", "-trust-loopback=true"), d.addNode(), d.addNode()); err != nil {
		return err
	}
	for _, addr := range []*string{&d.addr, &r.gateway.addr} {
		if *addr, err = d.addGateway(ctx, gatewayFlags...); err != nil {
			return err
		}
	}
	return d.awaitHealthy(ctx)
}

// startVaultConsul starts Consul, and gives the programs, the operator and Vault the rules that the manual asks for, and
// no others.
func (d *deployment) startVaultConsul(ctx context.Context) (vaultToken string, err error) {
	if err := d.startConsul(ctx, false); err != nil {
		return "", err
	}
	d.programTokens["kvgateway"], err = d.grantPackaged(ctx, "ringkv-gateway", `key "vault/core/lock" { policy = "read" }`)
	grant := func(rules string) (token string) {
		if err == nil {
			token, err = d.grant(ctx, rules)
		}
		return token
	}
	d.token = grant(`key_prefix "ringkv/ringkv-node/" { policy = "write" } key_prefix "vault/" { policy = "write" }`)
	vaultToken = grant(load.VaultRules(vaultFolder))
	return vaultToken, err
}

// steadyMemory returns the resident bytes once the programs are idle, and these have changed by less than 1 % in five
// seconds. It gives up after a minute.
func (m meter) steadyMemory(ctx context.Context) float64 {
	m.Settle(ctx)
	for range 12 {
		before := m.Memory()
		poll.Pause(ctx, 5*time.Second)
		if math.Abs(m.Memory()-before) < before/100 {
			break
		}
	}
	return m.Memory()
}

func (r *vaultRun) adopt(ctx context.Context) error {
	if err := r.measure(ctx, "adopt"); err != nil {
		return err
	}
	return r.verify(ctx, "`adopt`", r.gateway)
}

func (r *vaultRun) finish(ctx context.Context) error { return r.measure(ctx, "finish") }

func (r *vaultRun) release(ctx context.Context) error {
	if err := r.measure(ctx, "release"); err != nil {
		return err
	}
	return r.verify(ctx, "`release`", r.d.consul)
}

// measure runs a command on the folder beside the client, and prints its rows, also if it fails.
func (r *vaultRun) measure(ctx context.Context, command string) error {
	consul, mover := r.d.agent, r.d.gateways[:1]
	before := consul.Memory()
	if err := errors.Join(consul.ResetPeak(), r.beginPhase()); err != nil {
		return err
	}
	var took time.Duration
	seen, err := r.step(ctx, fmt.Sprintf("`%s` of %s keys", command, number(r.keys)), func() error {
		began := time.Now()
		_, err := r.command(ctx, command, "-yes")
		took = time.Since(began)
		return err
	})
	if err == nil {
		r.endPhase(phaseSummary{name: "`" + command + "`", time: took, seen: seen})
	}
	r.compare(r.label("Consul's peak memory, from "+size(before).text), size(consul.Peak()), "before the adoption",
		size(r.consulLevel))
	r.note(r.label("peak memory of the mover's gateway"), size(mover.Peak()).text)
	r.expectNoFailures(command, seen)
	return err
}

// expectNoFailures makes the scenario fail after its last phase if a request of a step has failed.
func (r *vaultRun) expectNoFailures(step string, seen *vaultRequests) {
	if failed := seen.err(); failed != nil && !r.isReference {
		r.failedRequests = errors.Join(r.failedRequests, fmt.Errorf("requests during %s: %w", step, failed))
	}
}

// step runs work beside the client, and prints its time and what the client has seen. A stale read takes the place of
// work's error, so that it never passes for a result of -against.
func (r *vaultRun) step(ctx context.Context, name string, work func() error) (seen *vaultRequests, err error) {
	var took time.Duration
	seen = r.client.during(ctx, func() {
		began := time.Now()
		err = work()
		took = time.Since(began)
	})
	outcome := ": time"
	if err != nil {
		outcome = ": time until it failed"
	}
	r.note(r.label(name+outcome), duration(took).text)
	r.noteRequests(seen)
	return seen, cmp.Or(seen.stale, err)
}

func (r *vaultRun) noteRequests(seen *vaultRequests) {
	r.note(r.label("the longest request meanwhile; all requests"), duration(seen.longest).text+"; "+seen.summary())
}

// moveCounts are the numbers of keys in the plan or the result of a move.
type moveCounts struct{ Keys, Copies int }

// command runs a command of ringkv on the folder, as the operator.
func (r *vaultRun) command(ctx context.Context, command, option string) (counts moveCounts, err error) {
	var output bytes.Buffer
	args := []string{option, "-json", vaultFolder}
	if command != "release" && !r.isReference { // the client holds its lock throughout, and uses a gateway
		args = append([]string{"-include-locked"}, args...)
	}
	if err := r.d.ringkvInto(ctx, &output, command, args...); err != nil {
		return counts, commandError{err}
	}
	err = json.Unmarshal(output.Bytes(), &counts)
	return counts, err
}

// verify checks that the client still has its lock, that store has exactly the client's keys, and that no move has left
// its bookkeeping behind.
func (r *vaultRun) verify(ctx context.Context, after string, store endpoint) error {
	if err := r.client.write(ctx, new(vaultRequests)); err != nil {
		return fmt.Errorf("a fenced write after %s: %w", after, err)
	}
	read := store.exportVault
	if store == r.d.consul {
		read = store.listVault
	}
	keys, err := r.client.ledger.compare(ctx, read)
	if err != nil {
		return fmt.Errorf("compare the keys after %s: %w", after, err)
	}
	_, writes := r.client.ledger.counts()
	r.note(r.label("after "+after+": keys compared; writes so far"), number(keys)+", all equal; "+number(writes))
	return subprocess.Await(ctx, journalsFolder+" is empty", func(ctx context.Context) error {
		left, err := r.countJournalKeys(ctx)
		return cmp.Or(err, expect(left, 0))
	}, r.d.servers()...)
}

// countJournalKeys asks the first node, which trusts it, since no token may read these keys.
func (r *vaultRun) countJournalKeys(ctx context.Context) (int, error) {
	return endpoint{addr: r.d.addrs[0]}.countKeys(ctx, journalsFolder)
}

// label marks the rows of -against.
func (r *vaultRun) label(what string) string {
	if r.isReference {
		return "`-against`, " + what
	}
	return what
}
