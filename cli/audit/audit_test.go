package audit_test

import (
	"context"
	"encoding/pem"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// withTrail is a swarm that can sign its trail.
var withTrail = clitest.Config{CA: true, Nodes: 1}

// addRecords adds four records, a second apart to the one that begins the trail.
func addRecords(s *clitest.Swarm) {
	node := id.ID{0xfe}.Bytes()
	for _, e := range []*logv1.AuditEvent{
		{Initiator: &logv1.Initiator{Who: "user:alice", From: "10.0.0.9", Via: node, Method: "CreateService"}, Objects: []*logv1.AuditObject{{Kind: "service", Id: node, Name: "web"}}},
		{Initiator: &logv1.Initiator{Who: "anyone", From: "10.6.6.6", Method: "Enroll"}, By: node, Code: "PermissionDenied", Count: 7, First: clitest.Epoch.Add(-2 * time.Minute).UnixNano(),
			Reason: "join token refused: the cluster does not know it: it was rotated or mistyped, or expired long ago"},
		{Initiator: &logv1.Initiator{Who: "node:" + id.Of(node).String(), Method: "Renew"}, Objects: []*logv1.AuditObject{{Kind: "node", Id: node, Name: "dev\x1b[2J"}}},
		{Initiator: &logv1.Initiator{Who: "user:uid:0", On: node, Method: "GetUnlockKey"}},
	} {
		time.Sleep(time.Second)
		record(s, e)
	}
}

func record(s *clitest.Swarm, events ...*logv1.AuditEvent) {
	tx, _ := proto.Marshal(&logv1.Transaction{AuditEvents: events})
	if _, err := s.Raft.Propose(s.Context(), tx); err != nil {
		s.Fatal(err)
	}
}

func TestRecordsAreListed(t *testing.T) {
	time.Local = time.UTC
	clitest.InSwarm(t, withTrail, func(s *clitest.Swarm) {
		addRecords(s)
		r := s.RunLine("audit ls")
		const want = `
SEQ  AT                   WHO                DID            OBJECTS                  RESULT                                                                                             FROM
1    2026-03-01 12:00:01  swarm              Begin                                   done
2    2026-03-01 12:00:01  user:alice         CreateService  service web              done                                                                                               10.0.0.9 via NODE
3    2026-03-01 12:00:02  anyone             Enroll                                  refused 7 times since 11:58:00: join token refused: the cluster does not know it: it was ro…      10.6.6.6 reported by NODE
4    2026-03-01 12:00:03  node:NODE  Renew          node dev [2J     done
5    2026-03-01 12:00:04  user:uid:0         GetUnlockKey                            done                                                                                               socket of NODE
`
		if diff := cmp.Diff(squeeze(want), squeeze(r.Out)); diff != "" || r.Code != 0 {
			s.Errorf("exit %d %s (-want +got):\n%s", r.Code, r.Err, diff)
		}
		interrupted, stop := context.WithCancel(s.Context())
		time.AfterFunc(time.Second, stop)
		r = s.RunIn(interrupted, iostreams.Streams{}, "audit", "ls", "--follow")
		if lines := strings.Split(r.Out, "\n"); r.Code != 0 || squeeze(lines[1]) != "2026-03-01 12:00:01 #2 user:alice CreateService service web done (10.0.0.9 via NODE)" {
			s.Errorf("audit ls --follow: exit %d\n%s%s", r.Code, r.Out, r.Err)
		}
		r = s.RunLine("audit ls --format '{{.Seq}} {{.Code}} {{.Count}}' --no-trunc")
		if lines := strings.Split(r.Out, "\n"); r.Code != 0 || lines[2] != "3 PermissionDenied 7" {
			s.Errorf("with a template: exit %d\n%s%s", r.Code, r.Out, r.Err)
		}
		r = s.RunLine("audit ls --format json")
		var want2 strings.Builder
		for _, line := range s.Snapshot().Trail().After(0) {
			want2.WriteString(string(line) + "\n")
		}
		if r.Code != 0 || r.Out != want2.String() {
			s.Errorf("as JSON: exit %d\n%swant the stored lines\n%s", r.Code, r.Out, want2.String())
		}
	})
}

// squeeze replaces each run of spaces with one space, and the short id of the node with NODE.
func squeeze(s string) string {
	var out []string
	for line := range strings.Lines(strings.TrimSpace(s)) {
		out = append(out, strings.Join(strings.Fields(line), " "))
	}
	return strings.ReplaceAll(strings.Join(out, "\n"), id.ID{0xfe}.Short(), "NODE")
}

func TestFlagsBecomeTheRequest(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		lastRequest := func() *controlv1.ReadAuditRequest {
			all := clitest.Requests[*controlv1.ReadAuditRequest](s)
			return all[len(all)-1]
		}
		r := s.RunLine("audit ls --since 1h --until 2026-03-01T12:00:00Z --user alice --user bob --object web --action UpdateNode --refused -n 5")
		want := &controlv1.ReadAuditRequest{
			Since: clitest.Epoch.Add(-time.Hour).UnixNano(), Until: clitest.Epoch.UnixNano(), Tail: 5,
			Filter: &controlv1.AuditFilter{Who: []string{"alice", "bob"}, Objects: []string{"web"}, Did: []string{"UpdateNode"}, Results: []string{"refused"}},
		}
		if diff := cmp.Diff(want, lastRequest(), protocmp.Transform()); r.Code != 0 || diff != "" {
			s.Errorf("exit %d %s: %s", r.Code, r.Err, diff)
		}
		if s.RunLine("audit ls --since @3"); lastRequest().GetAfter() != 3 {
			s.Errorf("requested records after %d, want 3", lastRequest().GetAfter())
		}
		for _, args := range [][]string{{"ls", "--since", "soon"}, {"ls", "--until", "@3"}, {"verify", "a", "b"}, {"verify", "no such file"}, {"verify", "--root", "no such file"}} {
			if r := s.RunArgs(append([]string{"audit"}, args...)...); r.Code != iostreams.ExitUsage {
				s.Errorf("%v: exit %d %s", args, r.Code, r.Err)
			}
		}
	})
}

func TestReaderResumesAfterTheLastRecord(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withTrail, func(s *clitest.Swarm) {
		want := "1\n"
		for seq := 2; seq <= 300; seq++ { // more than fit into one message
			record(s, &logv1.AuditEvent{Initiator: &logv1.Initiator{Who: "user:alice", Method: "GetUnlockKey"}})
			want += strconv.Itoa(seq) + "\n"
		}
		var breaks bool
		clitest.OnAnswer(s, func(m *controlv1.ReadAuditResponse) error {
			if breaks && m.GetAt() == 300 {
				breaks = false
				return rpc.Errorf(errdefs.ErrUnavailable, "the manager went away")
			}
			return nil
		})
		for line, want := range map[string]string{"audit ls --format {{.Seq}}": want, "audit verify": "Verified: records 1 to 300 of swarm "} {
			breaks = true
			if out := s.Ctl(line); !strings.HasPrefix(out, want) || strings.Count(out, "\n300\n") > 1 || breaks {
				s.Errorf("%s: got %q, want each record once after a broken connection", line, out)
			}
		}
	})
}

func TestAnExportIsVerifiedOffline(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, withTrail, func(s *clitest.Swarm) {
		addRecords(s)
		dir := s.TempDir()
		file, root := filepath.Join(dir, "audit.jsonl"), filepath.Join(dir, "root.pem")
		if err := os.WriteFile(root, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Snapshot().Cluster().GetRoot().GetCertificates()[0]}), 0o600); err != nil {
			s.Fatal(err)
		}
		r := s.RunArgs("audit", "export", "-o", file)
		if info, err := os.Stat(file); r.Code != 0 || err != nil || info.Mode().Perm() != 0o600 || r.Out != "Wrote records 1 to 5, signed by the CA.\n" {
			s.Fatalf("exit %d %s%s: %v", r.Code, r.Out, r.Err, err)
		}
		data, err := os.ReadFile(file)
		if err != nil {
			s.Fatal(err)
		}
		if r := s.RunArgs("audit", "export", "-o", file); r.Code != iostreams.ExitUsage || !strings.Contains(r.Err, "--force replaces it") {
			s.Errorf("export to an existing file: exit %d %s", r.Code, r.Err)
		}
		if r := s.RunArgs("audit", "export", "-o", file, "--force"); r.Code != 0 {
			s.Errorf("export with --force: exit %d %s", r.Code, r.Err)
		}
		if r := clitest.RunWithoutDaemon(s.T, iostreams.Streams{}, "audit", "verify", file); r.Code != 0 || !strings.Contains(r.Out, "signed 2026-03-01T12:00:04Z") || !strings.Contains(r.Err, "--root") {
			s.Errorf("without a daemon: exit %d\n%s%s", r.Code, r.Out, r.Err)
		}
		if r := clitest.RunWithoutDaemon(s.T, iostreams.Streams{}, "audit", "verify", "--root", root, file); r.Code != 0 || r.Err != "" {
			s.Errorf("with the root: exit %d\n%s%s", r.Code, r.Out, r.Err)
		}
		if r := clitest.RunWithoutDaemon(s.T, iostreams.Streams{In: strings.NewReader(string(data))}, "audit", "verify", "-"); r.Code != 0 {
			s.Errorf("verify standard input: exit %d %s", r.Code, r.Err)
		}
		changed := filepath.Join(dir, "changed.jsonl")
		if err := os.WriteFile(changed, []byte(strings.Replace(string(data), "alice", "carol", 1)), 0o600); err != nil {
			s.Fatal(err)
		}
		if r := clitest.RunWithoutDaemon(s.T, iostreams.Streams{}, "audit", "verify", changed); r.Code != iostreams.ExitError || !strings.Contains(r.Err, "changed.jsonl: line 4: record 3 does not contain the hash of record 2") {
			s.Errorf("verify a changed export: exit %d %s%s", r.Code, r.Out, r.Err)
		}
		other := s.Another(withTrail)
		if err := os.WriteFile(root, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: other.Snapshot().Cluster().GetRoot().GetCertificates()[0]}), 0o600); err != nil {
			s.Fatal(err)
		}
		if r := clitest.RunWithoutDaemon(s.T, iostreams.Streams{}, "audit", "verify", "--root", root, file); r.Code != iostreams.ExitError || !strings.Contains(r.Err, "which is not one of the given roots") {
			s.Errorf("with another root: exit %d %s%s", r.Code, r.Out, r.Err)
		}
	})
}
