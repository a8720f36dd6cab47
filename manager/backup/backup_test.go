package backup_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/store"
	backupv1 "github.com/skep-project/skep/proto/skep/backup/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func writeBackup(t fatal, s *store.Store) []byte {
	t.Helper()
	var b bytes.Buffer
	if _, err := backup.Write(&b, s.Snapshot(), backup.About{Node: id.New(), At: created}); err != nil {
		t.Fatalf("write: %v", err)
	}
	return b.Bytes()
}

func encodeState(t fatal, s *store.Store) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := s.Snapshot().Encode(&b); err != nil {
		t.Fatalf("encode: %v", err)
	}
	return b.Bytes()
}

func TestReadReturnsWrittenState(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := randomSample(t)
		data := writeBackup(t, s.store)
		im, err := backup.Read(bytes.NewReader(data))
		if err != nil {
			t.Fatalf("read: %v", err)
		}
		if !bytes.Equal(encodeState(t, s.store), encodeState(t, im.Store)) {
			t.Fatalf("the restored state differs from the written state")
		}
		if problems := im.Check(created.Add(time.Hour)); len(problems) > 0 {
			t.Fatalf("Check of a valid state = %q, want no problems", problems)
		}
		n := s.store.Snapshot().Counts()
		p := im.Preview()
		if len(p.Nodes) != n.Nodes || len(p.Services) != n.Services || !p.WorkerToken || !p.RootNotAfter.After(created) {
			t.Fatalf("preview is %+v, want all nodes and services", p)
		}
	})
}

func TestBackupIsConsistentDuringWrites(t *testing.T) {
	t.Parallel()
	s := newSample(t)
	snap := s.store.Snapshot()
	want := encodeState(t, s.store)
	r, w := io.Pipe()
	go func() {
		_, err := backup.Write(w, snap, backup.About{At: created})
		w.CloseWithError(err)
	}()
	first := make([]byte, 1)
	if _, err := io.ReadFull(r, first); err != nil {
		t.Fatal(err)
	}
	for range 100 { // during the backup
		s.do(t, putNode(id.New(), nil))
	}
	im, err := backup.Read(io.MultiReader(bytes.NewReader(first), r))
	if err != nil {
		t.Fatal(err)
	}
	if got := encodeState(t, im.Store); !bytes.Equal(got, want) {
		t.Error("the backup contains changes from after its start")
	}
}

func TestReadDetectsChangedBytes(t *testing.T) {
	t.Parallel()
	data := writeBackup(t, newSample(t).store)
	for i := range data {
		spoilt := slices.Clone(data)
		spoilt[i] ^= 0x10
		if _, err := backup.Read(bytes.NewReader(spoilt)); err == nil {
			t.Errorf("Read accepted a change of byte %d of %d", i, len(data))
		}
	}
}

func TestReadDetectsTruncation(t *testing.T) {
	t.Parallel()
	data := writeBackup(t, newSample(t).store)
	for i := range data {
		if _, err := backup.Read(bytes.NewReader(data[:i])); err == nil {
			t.Errorf("Read accepted a backup truncated to %d of %d bytes", i, len(data))
		} else if i > len(backup.Magic) && !errors.Is(err, backup.ErrDamaged) {
			t.Errorf("backup truncated to %d bytes: %v, want ErrDamaged", i, err)
		}
	}
	if _, err := backup.Read(bytes.NewReader(append(data, 0))); !errors.Is(err, backup.ErrDamaged) {
		t.Errorf("backup with an additional byte: %v, want ErrDamaged", err)
	}
}

func TestReadErrorsForOtherFormats(t *testing.T) {
	t.Parallel()
	data := writeBackup(t, newSample(t).store)
	later := slices.Clone(data)
	later[len(backup.Magic)] = 2
	for name, tt := range map[string]struct {
		data []byte
		want string
		kind error
	}{
		"empty":        {nil, "this is not a backup of a swarm", errdefs.ErrInvalidArgument},
		"shell script": {[]byte("#!/bin/sh\necho hello, world\n"), "this is not a backup of a swarm", errdefs.ErrInvalidArgument},
		"later format": {later, "the backup has format 2, this version reads format 1: use the version that wrote it", errdefs.ErrNotImplemented},
	} {
		_, err := backup.Read(bytes.NewReader(tt.data))
		if err == nil || !strings.Contains(err.Error(), tt.want) || !errors.Is(err, tt.kind) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}

func TestReadRefusesLaterFeatureLevel(t *testing.T) {
	t.Parallel()
	data := writeBackup(t, newSample(t).store)
	const head = len(backup.Magic) + 1
	size := int(binary.BigEndian.Uint32(data[head:]))
	m := &backupv1.Manifest{}
	if err := proto.Unmarshal(data[head+4:head+4+size], m); err != nil {
		t.Fatal(err)
	}
	m.FeatureLevel = version.FeatureLevel + 1
	body, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	later := append(binary.BigEndian.AppendUint32(data[:head:head], uint32(len(body))), body...) //nolint:gosec // a manifest
	_, err = backup.Read(bytes.NewReader(append(later, data[head+4+size:]...)))
	if err == nil || !strings.Contains(err.Error(), "feature level") || !errors.Is(err, errdefs.ErrNotImplemented) {
		t.Errorf("Read = %v, want NotImplemented with the feature level", err)
	}
}

func TestReadErrorIsNotReportedAsDamage(t *testing.T) {
	t.Parallel()
	data := writeBackup(t, newSample(t).store)
	broken := errors.New("the disk is gone")
	for _, at := range []int{0, 5, 40, len(data) / 2, len(data) - 10} {
		_, err := backup.Read(io.MultiReader(bytes.NewReader(data[:at]), failing{broken}))
		if !errors.Is(err, broken) || errors.Is(err, backup.ErrDamaged) {
			t.Errorf("reader that fails after %d bytes: %v, want its error", at, err)
		}
	}
}

type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

func TestCheckFindsInconsistencies(t *testing.T) {
	t.Parallel()
	other := id.New()
	for name, tt := range map[string]struct {
		spoil func(s *sample) []*logv1.Operation
		want  string
	}{
		"invalid root certificate": {one(putCluster(other, func(c *modelv1.Cluster) { c.Root.Certificates = [][]byte{{1}} })), "root certificate 1"},
		"missing root key":         {one(putCluster(other, func(c *modelv1.Cluster) { c.Root.Key = nil })), "the root's key does not match its certificate"},
		"service without its revision": {changed(func(s *sample) *logv1.Operation {
			return putService(s.web, "web", func(svc *modelv1.Service) { svc.Target, svc.LastRevision = 9, 9 })
		}), "service web refers to its revision 9, which does not exist"},
		"revision above the last one": {changed(func(s *sample) *logv1.Operation { return putRevision(s.web, 8) }), "has a revision 8, but its last revision is 1"},
		"revision without service":    {one(putRevision(other, 1)), "which does not exist"},
		"task without revision":       {changed(func(s *sample) *logv1.Operation { return createTask(id.New(), s.web, s.nodes[0], 5) }), "runs revision 5"},
		"name of another service": {changed(func(s *sample) *logv1.Operation {
			return putService(other, "web", func(svc *modelv1.Service) { svc.Current = 0 })
		}), "has no claim on its name"},
		"claim without service":        {one(claim(store.ClaimServiceName, "db", other)), `the name "db" belongs to service`},
		"node name without node":       {one(claim(store.ClaimNodeName, "x", other)), `the name "x" belongs to node`},
		"network name without network": {one(claim(store.ClaimNetworkName, "x", other)), `the name "x" belongs to network`},
		"network without its name":     {one(putNetwork(other, "front", "10.2.0.0/24")), "has no claim on its name"},
		"subnet of another network":    {changed(func(s *sample) *logv1.Operation { return claim(store.ClaimSubnet, "10.2.0.0/24", s.front) }), "the subnet 10.2.0.0/24 belongs to network"},
		"subnet without network":       {one(claim(store.ClaimSubnet, "10.2.0.0/24", other)), "the subnet 10.2.0.0/24 belongs to network"},
		"use of an unknown network": {changed(func(s *sample) *logv1.Operation {
			return claim(store.InUse(store.KindNetwork), store.InUseKey(other, s.web), s.web)
		}), "and one of them does not exist"},
		"secret name without secret": {one(claim(store.ClaimSecretName, "x", other)), `the secret name "x" belongs to`},
		"secret without its name":    {one(putSecret(other, "key", "hunter2")), "has no claim on its name"},
		"secret without data":        {one(putSecret(other, "key", "")), "secret or config key has no data"},
		"use of an unknown secret": {changed(func(s *sample) *logv1.Operation {
			return claim(store.InUse(store.KindSecret), store.InUseKey(other, s.web), s.web)
		}), "uses secret " + other.String() + ", and one of them does not exist"},
		"history with an unknown config": {func(*sample) []*logv1.Operation {
			return []*logv1.Operation{putDeployment(other, "bank"), claim(store.InUse(store.KindConfig), store.InUseKey(id.New(), other), other)}
		}, "deployment 1 of stack bank keeps config"},
		"stack without team":         {one(claim(store.ClaimTeamStack, "shop", other)), `the stack "shop" belongs to team`},
		"claim without owner":        {one(claim("x", "80", other)), "which does not exist"},
		"port without service":       {one(claim(store.ClaimPort, "tcp/80", other)), "the port tcp/80 belongs to service"},
		"port that is not published": {changed(func(s *sample) *logv1.Operation { return claim(store.ClaimPort, "tcp/80", s.web) }), "or does not publish it"},
		"host port without service":  {one(claim(store.ClaimPort, "tcp/80/"+other.String(), other)), "the port tcp/80/"},
		"port without claim": {changed(func(s *sample) *logv1.Operation {
			return putService(s.web, "web", func(svc *modelv1.Service) { svc.Spec.Ports = []*modelv1.PublishedPort{{Published: 80}} })
		}), "service web has no claim on its port tcp/80"},
		"enrollment key without node":    {one(claim(store.ClaimEnrolmentKey, "00", other)), "does not exist or has another key"},
		"node without claim on its name": {one(putNode(other, func(n *modelv1.Node) { n.Spec.Name = "first" })), "has no claim on its name"},
		"member without node":            {one(putMember(9, other, "x:1")), "which does not exist"},
		"member without address":         {changed(func(s *sample) *logv1.Operation { return putMember(9, s.nodes[0], "") }), "has no address"},
		"certificate of another root":    {one(putNode(other, func(n *modelv1.Node) { n.Current.Issuer = []byte("x") })), "not signed by any of the roots"},
		"missing certificate":            {one(putNode(other, func(n *modelv1.Node) { n.Current = nil })), "has no certificate"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSample(t)
			s.do(t, tt.spoil(s)...)
			im, err := backup.Read(bytes.NewReader(writeBackup(t, s.store)))
			if err != nil {
				t.Fatal(err)
			}
			if problems := im.Check(created.Add(time.Hour)); !strings.Contains(strings.Join(problems, "\n"), tt.want) {
				t.Errorf("problems %q, want one with %q", problems, tt.want)
			}
		})
	}
}

func one(op *logv1.Operation) func(*sample) []*logv1.Operation {
	return func(*sample) []*logv1.Operation { return []*logv1.Operation{op} }
}

func changed(op func(*sample) *logv1.Operation) func(*sample) []*logv1.Operation {
	return func(s *sample) []*logv1.Operation { return []*logv1.Operation{op(s)} }
}

func TestCheckFindsExpiredRoot(t *testing.T) {
	t.Parallel()
	im, err := backup.Read(bytes.NewReader(writeBackup(t, newSample(t).store)))
	if err != nil {
		t.Fatal(err)
	}
	if problems := im.Check(created.AddDate(30, 0, 0)); len(problems) != 1 || !strings.Contains(problems[0], "the root is valid from") {
		t.Errorf("Check after thirty years = %q, want an expired root", problems)
	}
}

func TestCheckLimitsProblems(t *testing.T) {
	t.Parallel()
	s := newSample(t)
	for i := range 200 {
		s.do(t, claim("port", fmt.Sprint(i), id.New()))
	}
	im, err := backup.Read(bytes.NewReader(writeBackup(t, s.store)))
	if err != nil {
		t.Fatal(err)
	}
	problems := im.Check(created.Add(time.Hour))
	if len(problems) != 51 || problems[50] != "150 more problems" {
		t.Errorf("%d problems, the last is %q; want 51 with the number of the others", len(problems), problems[len(problems)-1])
	}
}

func FuzzRead(f *testing.F) {
	data := writeBackup(f, newSample(f).store)
	f.Add(data)
	f.Add(data[:40])
	f.Add([]byte(backup.Magic))
	f.Fuzz(func(t *testing.T, data []byte) {
		// With a correct hash at the end, the fuzzed data passes the last check.
		sum := sha256.Sum256(data)
		for _, in := range [][]byte{data, append(slices.Clone(data), sum[:]...)} {
			im, err := backup.Read(bytes.NewReader(in))
			if err != nil {
				continue
			}
			im.Check(created)
			im.Preview()
			if again := writeBackup(t, im.Store); len(again) == 0 {
				t.Error("the restored state cannot be written")
			}
		}
	})
}
