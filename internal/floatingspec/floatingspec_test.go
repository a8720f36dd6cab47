package floatingspec

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestParseReturnsTheCanonicalForm(t *testing.T) {
	for text, want := range map[string]string{
		"192.0.2.10":                                                   "192.0.2.10",
		"::ffff:192.0.2.10,announce=true":                              "192.0.2.10",
		"announce=false, address=2001:DB8:0::7":                        "2001:db8::7,announce=false",
		"address=10.0.0.1,constraint=node.id!=a,constraint=node.id!=b": "10.0.0.1,constraint=node.id!=a,constraint=node.id!=b",
	} {
		if a, err := Parse(text); err != nil || Format(a) != want {
			t.Errorf("%q: got %q and %v, want %q", text, Format(a), err, want)
		}
	}
}

func TestParseNamesTheFault(t *testing.T) {
	for _, c := range [][2]string{
		{"", "IPv4 or IPv6"},
		{"announce=false", "IPv4 or IPv6"},
		{"192.0.2.10/24", "without a prefix length: 192.0.2.10"},
		{"127.0.0.1", "unicast"},
		{"ff02::1", "unicast"},
		{"fd00::1%eth0", "zone"},
		{"10.0.0.1,address=10.0.0.2", "repeat the flag"},
		{"10.0.0.1,10.0.0.2", "repeat the flag"},
		{"10.0.0.1, fd00::1", "repeat the flag"},
		{"10.0.0.1,dev=eth0", `unknown option "dev"`},
		{"10.0.0.1,announce=no", "true or false"},
		{"10.0.0.1,constraint=edge", "key==value"},
		{"10.0.0.1,constraint=node.id==a,announce=false", "no effect"},
		{"10.0.0.1" + strings.Repeat(",constraint=node.id==a", 17), "at most 16"},
		{"10.0.0.1,constraint=node.id==" + strings.Repeat("a", 512), "at most 512"},
	} {
		if _, err := Parse(c[0]); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%q: got %v, want %q", c[0], err, c[1])
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("address=192.0.2.10,constraint=node.labels.edge==true")
	f.Add("2001:DB8::7,announce=false")
	f.Fuzz(func(t *testing.T, text string) {
		a, err := Parse(text)
		if err != nil {
			return
		}
		if again, err := Parse(Format(a)); !proto.Equal(again, a) {
			t.Errorf("got %v and %v from %q, want %v", again, err, Format(a), a)
		}
	})
}

func TestEditSortsReplacesOptionsAndIgnoresGivenCandidates(t *testing.T) {
	old := []*modelv1.FloatingAddress{{Address: "10.0.0.1"}, {Address: "10.0.0.10", Constraints: []string{"node.id==a"}, Candidates: [][]byte{{1}}}}
	add := []*modelv1.FloatingAddress{{Address: "10.0.0.10"}, {Address: "10.0.0.9", Candidates: [][]byte{{2}}}}
	now, err := Edit(old, add, []string{"10.0.0.1", "10.0.0.2"})
	want := []string{"floating address 10.0.0.1 removed", "floating address 10.0.0.9 added", "floating address changed to 10.0.0.10"}
	if got := Changes(old, now); !slices.Equal(got, want) {
		t.Fatalf("got %q and %v, want %q", got, err, want)
	}
	if len(now[0].GetCandidates()) != 0 || len(now[1].GetCandidates()) != 1 || Changes(add, now) != nil {
		t.Errorf("got %v, want the stored candidates, which are no change", now)
	}
}

func TestEditNamesAllFaults(t *testing.T) {
	add := []*modelv1.FloatingAddress{{Address: "FD00::1"}}
	for i := range MaxAddresses {
		add = append(add, &modelv1.FloatingAddress{Address: fmt.Sprint("10.0.0.", i)})
	}
	_, err := Edit(nil, add, []string{"web"})
	for _, want := range []string{`"web"`, "canonical form fd00::1", "17 floating addresses"} {
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
