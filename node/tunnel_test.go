package node

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// storedNode returns a node with a WireGuard key and a next one.
func storedNode(t *testing.T) *keystore.Node {
	t.Helper()
	cluster, node, now := id.New(), id.New(), time.Now()
	root, rootKey, err1 := issue.NewRoot(cluster, now)
	issuer, err2 := issue.New([][]byte{root}, rootKey)
	key, err3 := ca.NewKey()
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	csr, err1 := ca.NewCSR(key)
	public, err2 := ca.ParseCSR(csr)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	record, err := issuer.Prepare(ca.Profile{Cluster: cluster, Node: node, Role: modelv1.Role_ROLE_WORKER, Generation: 1, Lifetime: time.Hour}, public, now)
	if err != nil {
		t.Fatal(err)
	}
	chain, err := issuer.Sign(cluster, node, record, csr)
	used, err1 := network.NewKey()
	next, err2 := network.NewKey()
	if err := errors.Join(err, err1, err2); err != nil {
		t.Fatal(err)
	}
	return &keystore.Node{Key: key, Chain: chain, Roots: [][]byte{root}, IssuedAt: now, Settings: keystore.Settings{WireGuardKey: used, WireGuardNextKey: next}}
}

func TestOnlyAHostThatEncryptsTakesItsNextKey(t *testing.T) {
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	for _, encrypts := range []bool{true, false} {
		dir, err := os.OpenRoot(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		keys, err1 := keystore.Open(dir)
		containers, err2 := network.New(network.Config{RunDir: t.TempDir(), Log: log})
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		me := storedNode(t)
		mem := &member{node: &Node{cfg: Config{Log: log}, keys: keys}, network: &containerNetwork{Manager: containers}, me: me}
		if encrypts {
			mem.wireguardKey = network.PublicKey(me.Settings.WireGuardKey)
		}
		mem.useNextWireGuardKey(network.PublicKey(me.Settings.WireGuardNextKey))
		if took := mem.me.Settings.WireGuardKey.Equal(me.Settings.WireGuardNextKey); took != encrypts {
			t.Errorf("a host that encrypts: %v; it took its next key: %v", encrypts, took)
		}
	}
}

func TestAHostEncryptsOnceItCan(t *testing.T) {
	for _, fips := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			log := slog.New(slog.NewTextHandler(t.Output(), nil))
			containers, err := network.New(network.Config{RunDir: t.TempDir(), Log: log})
			if err != nil {
				t.Fatal(err)
			}
			me := storedNode(t)
			mem := &member{node: &Node{cfg: Config{Log: log, FIPS: fips}}, network: &containerNetwork{Manager: containers}, me: me, agent: new(agent.Agent)}
			began, checks := time.Now(), 0
			mem.awaitEncryption(t.Context(), func() error {
				if checks++; checks < 3 {
					return errors.New("no /dev/net/tun")
				}
				return nil
			})
			var want []byte
			period := time.Duration(0)
			if !fips {
				want, period = network.PublicKey(me.Settings.WireGuardKey), 3*networkCheckPeriod
			}
			if took := time.Since(began); !bytes.Equal(mem.wireguardKey, want) || took != period {
				t.Errorf("FIPS mode %v: the host has the key %x after %v; want %x after %v", fips, mem.wireguardKey, took, want, period)
			}
		})
	}
}
