//go:build lab

package record

import (
	"bytes"
	"errors"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/skep-project/skep/integration/internal/statedir"
	"github.com/skep-project/skep/manager/store"
	_ "github.com/skep-project/skep/node" // registers all protos
)

// storedHosts are a manager, a worker and a witness.
var storedHosts = []string{leader, "dev04", "dev05"}

// recordState stops the swarm, and writes what it has stored.
func (r recorder) recordState() {
	for _, name := range []string{"alice.json", "audit-export.jsonl", "passphrase", "swarm.backup"} {
		r.write("state/"+name, r.read(r.onLeader("/tmp/"+name)))
	}
	r.write("state/varies.tsv", r.read("testdata/varies.tsv"))

	// Without a quorum, the stops change nothing.
	r.must(errors.Join(r.Hosts["dev02"].Kill(), r.Hosts["dev03"].Kill()))
	var stops errgroup.Group
	for _, host := range storedHosts {
		stops.Go(func() error { return r.Hosts[host].StopDaemon(r.Ctx) })
	}
	r.must(stops.Wait())
	for _, host := range storedHosts {
		tar := exec.CommandContext(r.Ctx, "tar", "czf", r.archive(host), "-C", filepath.Join(r.Hosts[host].Dir(), "state"),
			"--one-file-system", "--exclude=./containerd", "--exclude=./lock", "--exclude=./lost+found", ".")
		if out, err := tar.CombinedOutput(); err != nil {
			r.Fatalf("pack the state of %s: %v: %s", host, err, out)
		}
	}
	r.must(os.CopyFS(filepath.Join(r.dir, "made/first-snapshot"), statedir.FirstSnapshot(r.T, r.unpack(leader))))
	r.recordJournals(r.recordLog(), storedHosts...)
	r.recordProtos()
}

func (r recorder) archive(host string) string {
	return filepath.Join(r.dir, "state", "state-"+host+".tar.gz")
}

func (r recorder) unpack(host string) string {
	dir := r.TempDir()
	r.must(statedir.Unpack(dir, r.archive(host)))
	return dir
}

// recordLog writes the state after all entries of the leader's log, from its recorded first snapshot.
func (r recorder) recordLog() *store.Snapshot {
	dir, s := r.unpack(leader), store.New()
	statedir.ReplaceSnapshots(r.T, dir, os.DirFS(filepath.Join(r.dir, "made/first-snapshot")))
	statedir.Replay(r.T, dir, s, math.MaxUint64)
	var state bytes.Buffer
	r.must(s.Snapshot().Encode(&state))
	r.write("made/log.state", state.Bytes())
	return s.Snapshot()
}

// recordJournals writes for each agent the index of its last assignments, and its numbers of managers, tasks and running tasks.
func (r recorder) recordJournals(swarm *store.Snapshot, hosts ...string) {
	var rows table
	for _, host := range hosts {
		w, node := statedir.OpenJournal(r.T, r.unpack(host))
		tasks := 0
		for task := range swarm.Tasks() {
			if _, has := w.Desired(task.ID); has && task.Node == node {
				tasks++
			}
		}
		_, index := w.Position()
		rows = append(rows, []string{host, strconv.FormatUint(index, 10), strconv.Itoa(len(w.Managers().GetManagers())), strconv.Itoa(tasks), strconv.Itoa(w.Running())})
	}
	r.writeTable("state/journals.tsv", rows)
}

func (r recorder) recordProtos() {
	set := &descriptorpb.FileDescriptorSet{}
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		if strings.HasPrefix(f.Path(), "skep/") {
			set.File = append(set.File, protodesc.ToFileDescriptorProto(f))
		}
		return true
	})
	if sources, err := filepath.Glob("../../../proto/skep/*/*/*.proto"); err != nil || len(sources) != len(set.GetFile()) {
		r.Fatalf("%d proto files are linked, and the sources have %d (%v): import the missing package", len(set.GetFile()), len(sources), err)
	}
	slices.SortFunc(set.File, func(a, b *descriptorpb.FileDescriptorProto) int { return strings.Compare(a.GetName(), b.GetName()) })
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(set)
	r.must(err)
	r.write("made/protos.binpb", data)
}
