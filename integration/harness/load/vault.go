package load

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"
)

// A Vault sends the storage requests of an active Vault 1.21 to Consul or to a gateway, with Consul's Go
// client. Each method is one of Vault's operations:
//
//	            GET             list   set   delete
//	NewSecret   1, a 404               2
//	FirstRead   2
//	ListSecrets                 1
//	Login       1, a 404               3
//	Renew       1                      1
//	Revoke      3               3      1     4
//	Unseal      60, 1 a lease   17     2
//
// Each write is a transaction that checks Vault's lock, and each list has a separator. Like Vault, it
// retries nothing. Secrets and tokens have numbers, which the caller chooses. A wrong answer is an error,
// too. A Vault is safe for concurrent use.
type Vault struct {
	client    *api.Client
	transport *http.Transport
	path      string
	session   string
}

const (
	secretBytes, tokenBytes, leaseBytes = 300, 600, 1200

	leaseFolders = 16
	unsealReads  = 60 // of keys other than leases
	leaseReaders = 64 // leases that an unseal reads at a time
)

// VaultRules returns the ACL rules for the token of a Vault that has its keys below path.
func VaultRules(path string) string {
	return fmt.Sprintf(`key_prefix %q { policy = "write" } session_prefix "" { policy = "write" }`, path)
}

// OpenVault takes the lock of the Vault whose keys are below path, such as vault/. token may be empty.
// The caller closes the Vault.
func OpenVault(ctx context.Context, addr, token, path string) (*Vault, error) {
	return OpenVaultWith(ctx, &http.Transport{MaxIdleConnsPerHost: leaseReaders}, addr, token, path)
}

// OpenVaultWith is OpenVault with a transport of the caller's, such as one that dials a network in memory.
func OpenVaultWith(ctx context.Context, transport *http.Transport, addr, token, path string) (_ *Vault, err error) {
	v := &Vault{transport: transport, path: path}
	if v.client, err = api.NewClient(&api.Config{Address: addr, Token: token, Transport: v.transport}); err != nil {
		return nil, err
	}
	if v.session, _, err = v.client.Session().Create(&api.SessionEntry{Name: "Vault Lock"}, writing(ctx)); err != nil {
		v.transport.CloseIdleConnections()
		return nil, fmt.Errorf("create Vault's session: %w", err)
	}
	held, _, err := v.client.KV().Acquire(v.lock(), writing(ctx))
	if err == nil && !held {
		err = errors.New("another session holds it")
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("acquire Vault's lock: %w", err), v.Close(ctx))
	}
	return v, nil
}

// Close releases the lock, so that the next Vault needn't wait for a lock delay.
func (v *Vault) Close(ctx context.Context) error {
	defer v.transport.CloseIdleConnections()
	_, _, released := v.client.KV().Release(v.lock(), writing(ctx))
	_, destroyed := v.client.Session().Destroy(v.session, writing(ctx))
	return errors.Join(released, destroyed)
}

// NewSecret stores secret n, which must be new.
func (v *Vault) NewSecret(ctx context.Context, n int) error {
	metadata, _ := secretKeys(n)
	return errors.Join(v.get(ctx, metadata, 0), v.writeAll(ctx, SecretWrites(n)))
}

// FirstRead reads secret n. Vault has later reads in its own cache.
func (v *Vault) FirstRead(ctx context.Context, n int) error {
	metadata, version := secretKeys(n)
	return errors.Join(v.get(ctx, metadata, secretBytes), v.get(ctx, version, secretBytes))
}

// ListSecrets lists the folder of the secrets.
func (v *Vault) ListSecrets(ctx context.Context) error {
	_, err := v.list(ctx, secretsFolder+"metadata/")
	return err
}

// Login creates token n, which must be new, with its lease.
func (v *Vault) Login(ctx context.Context, n int) error {
	id, _, _ := tokenKeys(n)
	return errors.Join(v.get(ctx, id, 0), v.writeAll(ctx, LoginWrites(n)))
}

// Renew renews the lease of token n.
func (v *Vault) Renew(ctx context.Context, n int) error {
	_, _, lease := tokenKeys(n)
	return errors.Join(v.get(ctx, lease, leaseBytes), v.set(ctx, lease, leaseBytes))
}

// Revoke deletes token n, which has no children.
func (v *Vault) Revoke(ctx context.Context, n int) error {
	id, accessor, lease := tokenKeys(n)
	writes := RevokeWrites(n)
	err := errors.Join(v.get(ctx, accessor, tokenBytes), v.get(ctx, id, tokenBytes), v.get(ctx, lease, leaseBytes),
		v.writeAll(ctx, writes[:1]))
	name := digest("token", n)
	for _, folder := range []string{"sys/token/parent/", "sys/expire/token/", "logical/cubbyhole/"} {
		_, failed := v.list(ctx, folder+name+"/")
		err = errors.Join(err, failed)
	}
	return errors.Join(err, v.writeAll(ctx, writes[1:]))
}

// Unseal reads all leases, as Vault does when it becomes active, and returns how many it has found.
// Vault seals itself again if one of these requests fails.
func (v *Vault) Unseal(ctx context.Context) (leases int, err error) {
	for i := range unsealReads {
		if _, err := v.read(ctx, fmt.Sprint("core/state-", i)); err != nil {
			return 0, err
		}
	}
	if err := errors.Join(v.set(ctx, "core/state-0", tokenBytes), v.set(ctx, "core/state-1", tokenBytes)); err != nil {
		return 0, err
	}
	keys, err := v.list(ctx, leasesFolder)
	reads, reading := errgroup.WithContext(ctx)
	reads.SetLimit(leaseReaders)
	for ; len(keys) > 0 && err == nil; keys = keys[1:] {
		if key := strings.TrimPrefix(keys[0], v.path); strings.HasSuffix(key, "/") {
			var inside []string
			inside, err = v.list(ctx, key)
			keys = append(keys, inside...)
		} else {
			leases++
			reads.Go(func() error {
				_, err := v.read(reading, key) // it may have been revoked since the list
				return err
			})
		}
	}
	return leases, errors.Join(err, reads.Wait())
}

// A VaultWrite is one write of a Vault, with the key relative to its path. A nil Value deletes the key.
type VaultWrite struct {
	Key   string
	Value []byte
}

// Write sends one write, in a transaction that checks Vault's lock. After an error, it may still take effect.
func (v *Vault) Write(ctx context.Context, w VaultWrite) error {
	return v.writeAll(ctx, []VaultWrite{w})
}

// Read returns the value of a key that is relative to Vault's path, or nil if the key doesn't exist.
func (v *Vault) Read(ctx context.Context, key string) ([]byte, error) { return v.read(ctx, key) }

// SecretWrites returns the writes of Vault.NewSecret.
func SecretWrites(n int) []VaultWrite {
	metadata, version := secretKeys(n)
	return []VaultWrite{sized(version, secretBytes), sized(metadata, secretBytes)}
}

// LoginWrites returns the writes of Vault.Login.
func LoginWrites(n int) []VaultWrite {
	id, accessor, lease := tokenKeys(n)
	return []VaultWrite{sized(accessor, tokenBytes), sized(id, tokenBytes), sized(lease, leaseBytes)}
}

// RevokeWrites returns the writes of Vault.Revoke.
func RevokeWrites(n int) []VaultWrite {
	id, accessor, lease := tokenKeys(n)
	return []VaultWrite{sized(id, tokenBytes), {Key: "sys/token/parent/root/" + digest("token", n)},
		{Key: lease}, {Key: accessor}, {Key: id}}
}

func sized(key string, size int) VaultWrite { return VaultWrite{key, valueOf(key, size)} }

const (
	secretsFolder = "logical/5f1c2a9e-7b34-4d08-9c61-e2a07d3b8f45/c83d61f0-29ab-4e75-b1d4-60f9a5c7e212/"
	leasesFolder  = "sys/expire/id/"
)

// secretKeys returns the keys of a secret. They are long, because Vault encrypts each part of a path.
func secretKeys(n int) (metadata, version string) {
	name := digest("secret", n)
	return secretsFolder + "metadata/" + digest("mount", 0)[:28] + name,
		secretsFolder + "versions/" + name[:3] + "/" + name[3:] + digest("version", n)[:27]
}

func tokenKeys(n int) (id, accessor, lease string) {
	name := digest("token", n)
	return "sys/token/id/" + name, "sys/token/accessor/" + digest("accessor", n),
		fmt.Sprintf("%sapprole-%02d/%s", leasesFolder, n%leaseFolders, name)
}

func digest(kind string, n int) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, kind, n)))
}

// valueOf returns what a key holds, which is different for each key.
func valueOf(key string, size int) []byte {
	sum := sha256.Sum256([]byte(key))
	return bytes.Repeat(sum[:], size/len(sum)+1)[:size]
}

func writing(ctx context.Context) *api.WriteOptions { return new(api.WriteOptions).WithContext(ctx) }

func (v *Vault) lock() *api.KVPair { return &api.KVPair{Key: v.path + "core/lock", Session: v.session} }

func (v *Vault) read(ctx context.Context, key string) ([]byte, error) {
	pair, _, err := v.client.KV().Get(v.path+key, new(api.QueryOptions).WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", key, err)
	} else if pair == nil {
		return nil, nil
	}
	return pair.Value, nil
}

// get reads a key, which must have its value of that size, or none for 0.
func (v *Vault) get(ctx context.Context, key string, size int) error {
	value, err := v.read(ctx, key)
	if err == nil && !bytes.Equal(value, valueOf(key, size)) {
		return fmt.Errorf("get %s: a wrong value of %d bytes, want %d", key, len(value), size)
	}
	return err
}

func (v *Vault) list(ctx context.Context, folder string) ([]string, error) {
	keys, _, err := v.client.KV().Keys(v.path+folder, "/", new(api.QueryOptions).WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", folder, err)
	}
	return keys, nil
}

func (v *Vault) set(ctx context.Context, key string, size int) error {
	return v.write(ctx, api.KVSet, key, valueOf(key, size))
}

func (v *Vault) writeAll(ctx context.Context, writes []VaultWrite) (err error) {
	for _, w := range writes {
		verb := api.KVSet
		if w.Value == nil {
			verb = api.KVDelete
		}
		err = errors.Join(err, v.write(ctx, verb, w.Key, w.Value))
	}
	return err
}

func (v *Vault) write(ctx context.Context, verb api.KVOp, key string, value []byte) error {
	ok, answer, _, err := v.client.Txn().Txn(api.TxnOps{
		{KV: &api.KVTxnOp{Verb: api.KVCheckSession, Key: v.lock().Key, Session: v.session}},
		{KV: &api.KVTxnOp{Verb: verb, Key: v.path + key, Value: value}},
	}, new(api.QueryOptions).WithContext(ctx))
	if err == nil && !ok {
		err = errors.New("the transaction was rolled back")
		for _, e := range answer.Errors {
			err = fmt.Errorf("%w: %s", err, e.What)
		}
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", verb, key, err)
	}
	return nil
}
