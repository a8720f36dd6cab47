package main

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/integration/internal/freeport"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/consensus"
)

// A group is a raft group of store replicas. Each is a process that runs the parts of a
// manager below its API: store, log and raft transport. The first replica creates the
// group.
type group struct {
	dir      string
	replicas []*replica
}

// A replica is one process of a group, as the bench controls it.
type replica struct {
	replicaConfig
	cmd *exec.Cmd
	in  *json.Encoder
	out *json.Decoder
}

// startGroup starts n replicas on the disk that holds dir and joins them to one group.
func startGroup(ctx context.Context, o options, of scenario) (g *group, err error) {
	dir, err := os.MkdirTemp(o.dir, "bench")
	if err != nil {
		return nil, err
	}
	g = &group{dir: dir}
	defer func() {
		if err != nil {
			err = errors.Join(err, g.close())
		}
	}()
	shared, err := newReplicaConfig()
	if err != nil {
		return g, err
	}
	for i := range of.managers {
		r, err := g.start(shared, i, o.profileOf(of, i))
		if err != nil {
			return g, err
		}
		g.replicas = append(g.replicas, r)
	}
	for _, r := range g.replicas {
		if _, err := r.ask(ctx, command{}); err != nil { // returns once the replica runs
			return g, err
		}
	}
	for _, r := range g.replicas[1:] {
		if _, err := g.replicas[0].ask(ctx, command{Add: r.RaftID, Address: r.Address}); err != nil {
			return g, err
		}
	}
	return g, nil
}

// newReplicaConfig generates the settings that all replicas of a group share.
func newReplicaConfig() (c replicaConfig, err error) {
	c.Cluster, c.History = id.New().Bytes(), id.New().Bytes()
	if c.Ring, err = proto.Marshal(sealed.NewKeyring().Proto()); err != nil {
		return c, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return c, err
	}
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(24 * time.Hour), DNSNames: []string{certified},
		IsCA: true, BasicConstraintsValid: true,
	}
	if c.Certificate, err = x509.CreateCertificate(rand.Reader, leaf, leaf, key.Public(), key); err != nil {
		return c, err
	}
	c.PrivateKey, err = x509.MarshalECPrivateKey(key)
	return c, err
}

// start starts one replica's process.
func (g *group) start(c replicaConfig, i int, profile string) (*replica, error) {
	address, err := freeport.Address("127.0.0.1")
	if err != nil {
		return nil, err
	}
	c.Address, c.RaftID, c.Node, c.Founder = address, consensus.NewRaftID(), id.New().Bytes(), i == 0
	c.Dir = filepath.Join(g.dir, fmt.Sprintf("m%d", i+1))
	if err := os.Mkdir(c.Dir, 0o700); err != nil {
		return nil, err
	}
	data, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(c.Dir, "replica.json")
	if err := os.WriteFile(file, data, 0o600); err != nil { // the file contains keys
		return nil, err
	}
	return c.spawn(file, profile)
}

// spawn starts the process that reads its configuration from file.
func (c replicaConfig) spawn(file, profile string) (*replica, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	r := &replica{replicaConfig: c, cmd: exec.Command(self, "replica", file)}
	in, err := r.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := r.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	r.in, r.out = json.NewEncoder(in), json.NewDecoder(bufio.NewReader(out))
	r.cmd.Stderr, r.cmd.Env = os.Stderr, append(os.Environ(), envProfile+"="+profile)
	r.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return r, r.cmd.Start()
}

// ask sends an order to a replica and returns its answer. If the replica does not
// respond, closing the group ends the wait.
func (r *replica) ask(ctx context.Context, c command) (a answer, err error) {
	stop := context.AfterFunc(ctx, func() { _ = r.cmd.Process.Kill() })
	defer stop()
	late := time.AfterFunc(waitTimeout+c.For, func() { _ = r.cmd.Process.Kill() })
	defer late.Stop()
	if err := r.in.Encode(c); err != nil {
		return a, fmt.Errorf("send a command to a replica: %w", err)
	}
	if err := r.out.Decode(&a); err != nil {
		return a, fmt.Errorf("read the response of a replica: %w", err)
	}
	if a.Err != "" {
		return a, errors.New("replica: " + a.Err)
	}
	return a, nil
}

// used returns the CPU time of all replicas so far.
func (g *group) used() (sum time.Duration, err error) {
	for _, r := range g.replicas {
		u, err := usageOf(r.cmd.Process.Pid)
		if err != nil {
			return 0, err
		}
		sum += u.cpu
	}
	return sum, nil
}

// close ends the replicas and removes their files.
func (g *group) close() error {
	for _, r := range g.replicas {
		_ = r.cmd.Process.Signal(syscall.SIGTERM) // the process may have ended
	}
	for _, r := range g.replicas {
		kill := time.AfterFunc(waitTimeout, func() { _ = r.cmd.Process.Kill() })
		_ = r.cmd.Wait() // the exit status does not matter here
		kill.Stop()
	}
	return os.RemoveAll(g.dir)
}
