package cli_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// onTerminal returns the streams of a user who types what in contains.
func onTerminal(in io.Reader) iostreams.Streams {
	return iostreams.Streams{In: in, Console: &fakeConsole{}, Terminal: func() (int, bool) { return 80, true }}
}

// someID is the id of the nodes and users that these tests store. Unlike the other nodes, it has a prefix of its own.
var someID = id.ID{0: 0xa7, 1: 0x31, 15: 9}

// addRemovable adds an unused object of a kind, and returns its id.
func addRemovable(s *clitest.Swarm, kind string) id.ID {
	s.Helper()
	node := &modelv1.Node{
		Id: someID.Bytes(), Role: modelv1.Role_ROLE_WORKER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
		Spec:        &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
		Description: &modelv1.NodeDescription{Hostname: "dev09", FeatureLevel: featurelevel.Seventh}, Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
	}
	switch kind {
	case "service":
		return s.Create(swarmtest.Web())
	case "network":
		return s.Network("back")
	case "secret", "config":
		s.Ctl(kind + " create key - <data")
		return id.Of(stored(s, "key").GetId())
	case "token":
		s.Ctl("swarm token create --role worker")
		return id.Of(slices.Collect(s.Snapshot().Tokens())[0].GetId())
	case "user":
		addUser(s, someID, "bob")
		return someID
	case "pending node":
		node.Membership = modelv1.Membership_MEMBERSHIP_PENDING
	}
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}})
	if kind == "volume" {
		s.Ctl("volume create --node dev09 data")
	}
	return someID
}

func addUser(s *clitest.Swarm, x id.ID, name string) {
	s.Helper()
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: x.Bytes(), Name: name, Role: modelv1.UserRole_USER_ROLE_VIEWER}}})
}

func TestARemovalByAShortPrefixNamesItsMatchAndAsksOnATerminal(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		line, method, kind string
		object, question   string // REF stands for the reference, and ID for the short id
		out                string
	}{
		{"service rm REF", "RemoveService", "service", "service web (ID)", "remove", "REF\n"},
		{"network rm --force REF", "RemoveNetwork", "network", "network back (ID)", "remove", "REF\n"},
		{"secret rm REF", "RemoveSecret", "secret", "secret key (ID)", "remove", "REF\n"},
		{"config rm REF", "RemoveConfig", "config", "config key (ID)", "remove", "REF\n"},
		{"user rm REF", "RemoveUser", "user", "user bob (ID)", "remove", "REF\n"},
		{"swarm token revoke REF", "RevokeToken", "token", "token ID", "revoke", "REF\n"},
		{"node rm --force REF", "RemoveNode", "node", "node dev09 (ID)", "remove", "REF\n"},
		{"node rm --compromised --force --detach REF", "CondemnNode", "node", "node dev09 (ID)", "remove", ""},
		{"node reject REF", "RejectNode", "pending node", "node dev09 (ID)", "reject", "Node REF rejected.\n"},
		{"volume rm REF/data", "RemoveVolume", "volume", "node dev09 (ID)", "delete volume data from", "REF/data\n"},
	} {
		t.Run(tt.line, func(t *testing.T) {
			t.Parallel()
			for _, user := range []struct {
				name                 string
				length               int
				streams              iostreams.Streams
				named, asked, agrees bool
			}{
				{"a script", 11, iostreams.Streams{}, true, false, true},
				{"a script that hides the question", 4, iostreams.Streams{Console: &fakeConsole{}}, true, false, true},
				{"yes", 4, onTerminal(strings.NewReader("y\n")), true, true, true},
				{"no answer", 4, onTerminal(strings.NewReader("\n")), true, true, false},
				{"12 characters", 12, onTerminal(strings.NewReader("")), false, false, true},
			} {
				clitest.InSwarm(t, clitest.Config{CA: tt.kind == "token"}, func(s *clitest.Swarm) {
					short := addRemovable(s, tt.kind).Short()
					fill := strings.NewReplacer("REF", short[:user.length], "ID", short).Replace
					r := s.RunIn(s.Context(), user.streams, strings.Fields(fill(tt.line))...)
					named := strings.Contains(r.Err, fill("ctl: REF matches "+tt.object+" by the beginning of its id\n"))
					asked := strings.Contains(r.Err, fill("ctl: "+tt.question+" "+tt.object+"? [y/N]\n"))
					if removed := slices.Contains(s.Calls(), tt.method); named != user.named || asked != user.asked || removed != user.agrees {
						t.Errorf("%s: named %t, asked %t, removed %t; want %t, %t, %t; stderr:\n%s", user.name, named, asked, removed, user.named, user.asked, user.agrees, r.Err)
					}
					if user.agrees {
						check(t, r, 0, fill(tt.out))
					} else if r.Code != 1 || r.Out != "" {
						t.Errorf("%s: exit %d, output %q; want 1 and none", user.name, r.Code, r.Out)
					}
				})
			}
		})
	}
}

func TestARemovalByANameThatLooksLikeAPrefixDoesNotAsk(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		name := addRemovable(s, "user").String()[:2]
		addUser(s, swarmtest.Num(50), name)
		rm := func() clitest.Result {
			return s.RunIn(s.Context(), onTerminal(strings.NewReader("")), "user", "rm", name)
		}
		if r := rm(); r.Code != 0 || strings.Contains(r.Err, "matches") {
			t.Errorf("want no question, got %v", r)
		}
		check(t, rm(), 1, "", "remove user bob (", "): not confirmed\n")
		if got := s.Ctl("user ls --format {{.Name}}"); got != "bob\n" {
			t.Errorf("got the users %q, want bob", got)
		}
	})
}

// A slowAnswer changes the swarm, and then says yes.
type slowAnswer func()

func (a slowAnswer) Read(p []byte) (int, error) {
	a()
	return copy(p, "y\n"), nil
}

func TestTheConfirmedObjectIsTheRemovedOne(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		prefix := addRemovable(s, "user").String()[:2]
		answer := slowAnswer(func() { addUser(s, swarmtest.Num(50), prefix) })
		check(t, s.RunIn(s.Context(), onTerminal(answer), "user", "rm", prefix), 0, prefix+"\n")
		if got := s.Ctl("user ls --format {{.Name}}"); got != prefix+"\n" {
			t.Errorf("got the users %q, want only the one that was created during the question", got)
		}
	})
}

func TestTheLookupOfAPrefixWaitsForALeaderAndRemovesNothingAfterAnError(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		prefix := addRemovable(s, "service").String()[:4]
		s.Fail("GetService", rpc.Errorf(errdefs.ErrInternal, "broken"), rpc.Errorf(errdefs.ErrUnavailable, "election in progress"))
		check(t, s.RunArgs("service", "rm", prefix), 1, "", "broken")
		check(t, s.RunArgs("service", "rm", prefix), 0, prefix+"\n", "matches service web")
	})
}

// A refused lookup lets the removal go on, so the managers must refuse that as well.
func TestEachRoleThatMayRemoveAnObjectMayLookItUp(t *testing.T) {
	t.Parallel()
	actions, err := rpc.Actions(&controlv1.Control_ServiceDesc)
	if err != nil {
		t.Fatal(err)
	}
	byMethod := map[string]rpc.Action{}
	for _, a := range actions {
		byMethod[a.Method] = a
	}
	for removal, lookup := range map[string]string{
		"RemoveService": "GetService", "RemoveNetwork": "GetNetwork", "RemoveSecret": "GetSecret", "RemoveConfig": "GetConfig", "RemoveUser": "GetUser",
		"RevokeToken": "GetToken", "RemoveNode": "GetNode", "RejectNode": "GetNode", "CondemnNode": "GetNode", "RemoveVolume": "GetNode",
	} {
		roles := byMethod[removal].Roles
		if len(roles) == 0 || slices.ContainsFunc(roles, func(r modelv1.UserRole) bool { return !byMethod[lookup].AllowedFor(r) }) {
			t.Errorf("%v may call %s, and %v may call %s", roles, removal, byMethod[lookup].Roles, lookup)
		}
	}
}

func TestANameThatIsGivenTwiceRemovesOneObject(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ kind, line, method string }{
		{"secret", "secret rm key key", "RemoveSecret"}, {"node", "node rm --force dev09 dev09", "RemoveNode"}, {"pending node", "node reject dev09 dev09", "RejectNode"},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			addRemovable(s, tt.kind)
			s.Ctl(tt.line)
			if n := strings.Count(strings.Join(s.Calls(), " "), tt.method); n != 1 {
				t.Errorf("%s: %d calls of %s, want 1", tt.line, n, tt.method)
			}
		})
	}
}
