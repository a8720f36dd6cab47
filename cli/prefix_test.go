package cli_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// onTerminal returns the streams of a user who types what in contains.
func onTerminal(in io.Reader) iostreams.Streams {
	return iostreams.Streams{In: in, Console: &fakeConsole{}, Terminal: func() (int, bool) { return 80, true }}
}

// removable returns a swarm with an unused object of each kind.
func removable() *clitest.Swarm {
	s := clitest.ThreeManagers().AddPing().AddNetworks().AddTokens()
	s.AddVolume(3, "data", 1)
	s.Users = []*modelv1.User{{Id: clitest.ID("bob"), Name: "bob"}}
	s.Files = []*modelv1.File{
		{Id: clitest.ID("key"), Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: "key"}},
		{Id: clitest.ID("site"), Kind: modelv1.FileKind_FILE_KIND_CONFIG, Spec: &modelv1.FileSpec{Name: "site"}},
	}
	return s
}

func TestARemovalByAShortPrefixNamesItsMatchAndAsksOnATerminal(t *testing.T) {
	t.Parallel()
	s := removable()
	back := s.Networks[slices.IndexFunc(s.Networks, func(n *modelv1.Network) bool { return n.GetSpec().GetName() == "back" })]
	for _, tt := range []struct {
		line, method     string
		id               []byte
		object, question string // REF stands for the reference, and ID for the short id
		out              string
	}{
		{"service rm REF", "RemoveService", s.Services[0].GetService().GetId(), "service ping (ID)", "remove", "REF\n"},
		{"network rm --force REF", "RemoveNetwork", back.GetId(), "network back (ID)", "remove", "REF\n"},
		{"secret rm REF", "RemoveSecret", clitest.ID("key"), "secret key (ID)", "remove", "REF\n"},
		{"config rm REF", "RemoveConfig", clitest.ID("site"), "config site (ID)", "remove", "REF\n"},
		{"user rm REF", "RemoveUser", clitest.ID("bob"), "user bob (ID)", "remove", "REF\n"},
		{"swarm token revoke REF", "RevokeToken", clitest.ID("rack"), "token ID", "revoke", "REF\n"},
		{"node rm --force REF", "RemoveNode", clitest.ID("dev10"), "node dev10 (ID)", "remove", "REF\n"},
		{"node rm --compromised --force --detach REF", "CondemnNode", clitest.ID("dev02"), "node dev02 (ID)", "remove", ""},
		{"node reject REF", "RejectNode", clitest.ID("dev20"), "node dev20 (ID)", "reject", "Node REF rejected.\n"},
		{"volume rm REF/data", "RemoveVolume", clitest.ID("dev10"), "node dev10 (ID)", "delete volume data from", "REF/data\n"},
	} {
		t.Run(tt.line, func(t *testing.T) {
			t.Parallel()
			short := formatter.ShortID(tt.id)
			for _, user := range []struct {
				name, ref            string
				streams              iostreams.Streams
				named, asked, agrees bool
			}{
				{"a script", short[:11], iostreams.Streams{}, true, false, true},
				{"a script that hides the question", short[:4], iostreams.Streams{Console: &fakeConsole{}}, true, false, true},
				{"yes", short[:4], onTerminal(strings.NewReader("y\n")), true, true, true},
				{"no answer", short[:4], onTerminal(strings.NewReader("\n")), true, true, false},
				{"12 characters", short, onTerminal(strings.NewReader("")), false, false, true},
			} {
				s, fill := removable(), strings.NewReplacer("REF", user.ref, "ID", short).Replace
				r := clitest.RunIn(t, t.Context(), s, user.streams, strings.Fields(fill(tt.line))...)
				named := strings.Contains(r.Err, fill("ctl: REF matches "+tt.object+" by the beginning of its id\n"))
				asked := strings.Contains(r.Err, fill("ctl: "+tt.question+" "+tt.object+"? [y/N]\n"))
				if removed := slices.Contains(s.Calls, tt.method); named != user.named || asked != user.asked || removed != user.agrees {
					t.Errorf("%s: named %t, asked %t, removed %t; want %t, %t, %t; stderr:\n%s", user.name, named, asked, removed, user.named, user.asked, user.agrees, r.Err)
				}
				if user.agrees {
					check(t, r, 0, fill(tt.out))
				} else if r.Code != 1 || r.Out != "" {
					t.Errorf("%s: exit %d, output %q; want 1 and none", user.name, r.Code, r.Out)
				}
			}
		})
	}
}

func TestARemovalByANameThatLooksLikeAPrefixDoesNotAsk(t *testing.T) {
	t.Parallel()
	s := removable()
	name := formatter.ID(clitest.ID("bob"))[:2]
	s.Users = append(s.Users, &modelv1.User{Id: clitest.ID("other"), Name: name})
	rm := func() clitest.Result {
		return clitest.RunIn(t, t.Context(), s, onTerminal(strings.NewReader("")), "user", "rm", name)
	}
	if r := rm(); r.Code != 0 || r.Err != "" {
		t.Errorf("exit %d, stderr %q; want no question", r.Code, r.Err)
	}
	check(t, rm(), 1, "", "remove user bob (", "): not confirmed\n")
	if len(s.Users) != 1 || s.Users[0].GetName() != "bob" {
		t.Errorf("got the users %v, want bob", s.Users)
	}
}

// A slowAnswer changes the swarm, and then says yes.
type slowAnswer func()

func (a slowAnswer) Read(p []byte) (int, error) {
	a()
	return copy(p, "y\n"), nil
}

func TestTheConfirmedObjectIsTheRemovedOne(t *testing.T) {
	t.Parallel()
	s := removable()
	prefix := formatter.ID(clitest.ID("bob"))[:2]
	answer := slowAnswer(func() {
		s.Edit(func(s *clitest.Swarm) {
			s.Users = append(s.Users, &modelv1.User{Id: clitest.ID("other"), Name: prefix})
		})
	})
	check(t, clitest.RunIn(t, t.Context(), s, onTerminal(answer), "user", "rm", prefix), 0, prefix+"\n")
	if len(s.Users) != 1 || s.Users[0].GetName() != prefix {
		t.Errorf("got the users %v, want only the one that was created during the question", s.Users)
	}
}

func TestTheLookupOfAPrefixWaitsForALeaderAndRemovesNothingAfterAnError(t *testing.T) {
	t.Parallel()
	s := removable()
	prefix := formatter.ID(s.Services[0].GetService().GetId())[:4]
	s.Fail["GetService"] = []error{rpc.Errorf(errdefs.ErrInternal, "broken"), rpc.Errorf(errdefs.ErrUnavailable, "election in progress")}
	check(t, clitest.Run(t, s, "service", "rm", prefix), 1, "", "broken")
	check(t, clitest.Run(t, s, "service", "rm", prefix), 0, prefix+"\n", "matches service ping")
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
	for line, method := range map[string]string{"secret rm key key": "RemoveSecret", "node rm --force dev10 dev10": "RemoveNode", "node reject dev20 dev20": "RejectNode"} {
		s := removable()
		r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{}, strings.Fields(line)...)
		if n := strings.Count(strings.Join(s.Calls, " "), method); n != 1 {
			t.Errorf("%s: %d calls of %s, want 1; stderr:\n%s", line, n, method, r.Err)
		}
	}
}
