package cli_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/mattn/go-shellwords"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var rewrite = flag.Bool("update", false, "rewrite the golden files")

// commandLine matches a command in a test file. A number after "$" is the width of the
// terminal.
var commandLine = regexp.MustCompile(`^\$(\d*) ctl (.*)`)

// TestGoldenFiles runs the commands of each file under testdata and compares their
// output. Lines on standard error begin with "! ". The exit code follows if it is not 0.
func TestGoldenFiles(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("golden files: %v, %d found", err, len(files))
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			old, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var got string
			inSwarmOf(t, filepath.Base(file), func(s *clitest.Swarm) { got = runCommands(s, filepath.Base(file), string(old)) })
			if *rewrite {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(string(old), got); diff != "" && !*rewrite {
				t.Errorf("answers differ (-want +got), -update rewrites them:\n%s", diff)
			}
		})
	}
}

// offStep keeps the commands from running at the same instant as a step of the nodes, so that their order is certain.
const offStep = clitest.StepTime / 3

// runCommands keeps the comments and commands of text and replaces the output of each
// command.
func runCommands(s *clitest.Swarm, name, text string) string {
	s.Helper()
	var b strings.Builder
	ids := stableIDs{}
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if strings.HasPrefix(line, "# ") {
			b.WriteString(line + "\n")
		}
		command := commandLine.FindStringSubmatch(line)
		if command == nil {
			continue
		}
		width, _ := strconv.Atoi(command[1]) // no number means no terminal
		args, err := shellwords.Parse(command[2])
		if err != nil {
			s.Fatalf("%s: %v", line, err)
		}
		streams := iostreams.Streams{Width: func() int { return width }}
		var r clitest.Result
		if name == "nodaemon.txt" {
			r = clitest.RunWithoutDaemon(s.T, streams, args...)
		} else {
			r = s.RunIn(s.Context(), streams, args...)
		}
		ids.collect(s.Snapshot())
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(2*time.Second + offStep))) // new tasks start
		ids.collect(s.Snapshot())
		b.WriteString(line + "\n----\n" + r.Out)
		for _, stderr := range withFinalProgress(r.Err) {
			b.WriteString("! " + stderr)
		}
		if r.Code != 0 {
			fmt.Fprintf(&b, "exit %d\n", r.Code)
		}
		b.WriteString("\n")
	}
	return ids.replace(b.String())
}

// progressLine matches a line of the progress of a service, up to its text.
var progressLine = regexp.MustCompile(`^(overall progress|\d+/\d+): `)

// withFinalProgress returns the lines of text as a terminal shows them, where each line of progress replaces its earlier text. Which
// of the earlier texts a command sees depends on the order of goroutines.
func withFinalProgress(text string) (lines []string) {
	at := map[string]int{}
	for line := range strings.Lines(text) {
		label := progressLine.FindString(line)
		if i, isShown := at[label]; isShown {
			lines[i] = line
			continue
		}
		if at[label] = len(lines); label == "" {
			clear(at)
		}
		lines = append(lines, line)
	}
	return lines
}

// stableIDs maps the random ids of objects to ids that follow from their names.
type stableIDs map[id.ID]id.ID

func idOfName(name string) id.ID {
	sum := sha256.Sum256([]byte(name))
	return id.Of(sum[:len(id.ID{})])
}

func (ids stableIDs) collect(snap *store.Snapshot) {
	for svc := range snap.Services() {
		ids[id.Of(svc.GetId())] = idOfName(svc.GetSpec().GetName())
	}
	for n := range snap.Networks() {
		ids[id.Of(n.GetId())] = idOfName("network " + n.GetSpec().GetName())
	}
	for t := range snap.Tasks() {
		ids[t.ID] = idOfName(fmt.Sprint(ids[t.Service], t.Slot, time.Unix(0, t.CreatedAt).Unix()))
	}
}

var (
	// randomSecret matches join tokens and unlock keys.
	randomSecret = regexp.MustCompile(`\b(SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}|SKEPKEY-1-[0-9A-Z]{50,})`)
	// randomPort matches the ports that the managers choose.
	randomPort = regexp.MustCompile(`\b3[0-2]\d{3}\b`)
)

// replace replaces the ids in text, and numbers the random secrets and ports in the order of their appearance.
func (ids stableIDs) replace(text string) string {
	var pairs []string
	for random, stable := range ids {
		pairs = append(pairs, random.String(), stable.String(), formatter.ShortID(random.Bytes()), formatter.ShortID(stable.Bytes()))
	}
	var seen []string
	number := func(value string) int {
		if !slices.Contains(seen, value) {
			seen = append(seen, value)
		}
		return slices.Index(seen, value)
	}
	text = randomPort.ReplaceAllStringFunc(strings.NewReplacer(pairs...).Replace(text), func(port string) string { return strconv.Itoa(30000 + number(port)) })
	return randomSecret.ReplaceAllStringFunc(text, func(secret string) string {
		if secret[:50] == clitest.WorkerToken[:50] { // the tokens of the daemon are fixed
			return secret
		}
		kind, _, _ := strings.Cut(secret, "-")
		return fmt.Sprintf("%s-1-(secret %d)", kind, 1+number(secret))
	})
}

// inSwarmOf runs a test in the swarm for a file's commands. Most files have three managers, the worker dev10 and the service ping.
func inSwarmOf(t *testing.T, name string, test func(s *clitest.Swarm)) {
	t.Helper()
	cfg := clitest.Config{Managers: 3, Nodes: 4, OnWorker: name == "worker.txt", CA: name == "swarm.txt"}
	if name == "node.txt" {
		cfg.Nodes = 6
	}
	clitest.InSwarm(t, cfg, func(s *clitest.Swarm) {
		for n := byte(4); n <= cfg.Nodes; n++ {
			s.Describe(n, func(d *modelv1.NodeDescription) { d.Hostname = fmt.Sprint("dev", n+6) })
		}
		time.Sleep(offStep)
		switch name {
		case "nodaemon.txt", "worker.txt", "swarm.txt":
		case "fresh.txt":
			s.Daemon.State = &localv1.InfoResponse{State: localv1.State_STATE_INACTIVE, Hostname: "dev01"}
		case "token.txt":
			addTokens(s)
		case "node.txt":
			s.AddPing("")
			addFaultyNodes(s)
		case "service.txt":
			s.AddPing("")
			s.AddPingHistory()
		case "narrow.txt":
			s.AddPing("")
			addLongNames(s)
			s.AddPingHistory()
		default:
			s.Ctl("network create --label tier=web --subnet 10.0.1.0/24 front")
			s.Ctl("network create --internal --subnet 172.16.0.0/16 back")
			s.AddPing("--network name=front,alias=pinger")
		}
		time.Sleep(time.Until(clitest.Epoch.Add(time.Minute + offStep)))
		test(s)
	})
}

func ago(d time.Duration) int64 { return clitest.Epoch.Add(-d).UnixNano() }

// addFaultyNodes gives the nodes certificates. Then dev10 has renewed its certificate, dev11 is down, the certificate of dev12 has
// expired, and the state of the manager dev03 differs from that of the others.
func addFaultyNodes(s *clitest.Swarm) {
	const day = 24 * time.Hour
	certificate := func(name string, role modelv1.Role, age, life time.Duration) *modelv1.Certificate {
		key, issuer := sha256.Sum256([]byte(name)), sha256.Sum256([]byte("root"))
		return &modelv1.Certificate{
			Generation: 1, Role: role, Serial: key[:16], KeySha256: key[:], Issuer: issuer[:], IssuedAt: ago(age), NotBefore: ago(age + time.Hour), NotAfter: ago(age - life),
		}
	}
	for n := range s.Snapshot().Nodes() {
		n = proto.CloneOf(n)
		switch name := n.GetDescription().GetHostname(); name {
		case "dev10":
			n.Current, n.Previous = certificate(name, n.GetRole(), day, 90*day), certificate(name+" before", n.GetRole(), 2*day, 2*time.Hour)
			n.Current.Generation, n.Previous.SupersededAt = 2, ago(day)
		case "dev11":
			n.Current = certificate(name, n.GetRole(), day, 90*day)
		case "dev12":
			n.Current = certificate(name, n.GetRole(), day, day)
		default:
			n.Current = certificate(name, n.GetRole(), 2*day, 7*day)
		}
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
	}
	s.PowerOff(5)
	m := proto.CloneOf(s.Snapshot().MemberByNode(swarmtest.Num(3)))
	m.StateDiffersSince = ago(time.Hour)
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: m}})
}

// addTokens adds a token that is used up, and one with which the node dev20 waits to be accepted. The node dev22 waits too.
func addTokens(s *clitest.Swarm) {
	key := sha256.Sum256([]byte("root"))
	for _, token := range []*modelv1.JoinToken{{
		Id: idOfName("one").Bytes(), SecretHash: []byte("one"), Role: modelv1.Role_ROLE_MANAGER, Uses: 1, ExpiresAt: ago(23 * time.Hour), CreatedBy: "user:alice",
		End: modelv1.TokenEnd_TOKEN_END_USED_UP, EndedAt: ago(24 * time.Hour),
		Used: []*modelv1.TokenUse{{Node: swarmtest.Num(3).Bytes(), Hostname: "dev03", From: "192.0.2.3", At: ago(24 * time.Hour), Key: key[:]}},
	}, {
		Id: idOfName("rack").Bytes(), SecretHash: []byte("rack"), Role: modelv1.Role_ROLE_WORKER, Uses: 3, ExpiresAt: ago(-50 * time.Minute), CreatedBy: "user:uid:0",
		Description: "rack 7", From: []string{"192.0.2.0/24"}, Root: key[:], Labels: map[string]string{"zone": "a"}, Approve: true,
		Used: []*modelv1.TokenUse{{
			Node: swarmtest.Num(20).Bytes(), Hostname: "dev20", From: "192.0.2.20", At: ago(time.Minute), Key: key[:], Verdict: modelv1.TokenVerdict_TOKEN_VERDICT_PENDING,
		}},
	}} {
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutToken{PutToken: token}})
	}
	for _, n := range []byte{20, 22} {
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
			Id: swarmtest.Num(n).Bytes(), Membership: modelv1.Membership_MEMBERSHIP_PENDING, Role: modelv1.Role_ROLE_WORKER, EnrolmentKey: key[:],
			Spec:        &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
			Description: &modelv1.NodeDescription{Hostname: fmt.Sprint("dev", n), Address: fmt.Sprint("192.0.2.", n)},
		}}})
	}
}

// addLongNames adds long names, as in real swarms. The manager dev02 does not answer.
func addLongNames(s *clitest.Swarm) {
	s.Describe(1, func(d *modelv1.NodeDescription) { d.Version = "v0.1.0-37-g1a2b3c4-dirty" })
	s.Describe(2, func(d *modelv1.NodeDescription) { d.Hostname = "manager-eu-west-1b.prod.example.net" })
	s.Group.Unreachable = map[uint64]bool{2: true}
	s.Ctl("node update --availability drain dev10")
	s.Ctl("service create --detach --name checkout-frontend-canary --replicas 3 registry.example.net/shop/checkout-frontend:2026.3.1")
}
