package state_test

import (
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network/names"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// FuzzState checks that no state breaks the plan or the names.
func FuzzState(f *testing.F) {
	s, api := networktest.Example()
	networktest.Publish(s.Services[0], networktest.TCP, 8080, 80)
	api[0].PublishedAddress, api[0].HostPorts = api[0].GetAttachments()[0].GetAddress(), s.Services[0].GetPorts()
	api[1].Ready, api[1].Stopping = false, true
	api[1].Nameservers = []string{"192.0.2.1", "2001:db8::1"}
	for node := range uint32(3) {
		data, err := proto.Marshal(s.StateOf(node + 1))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		in := &dispatchv1.NetworkState{}
		if proto.Unmarshal(data, in) != nil {
			return
		}
		s, err := state.Parse(in, nil, false)
		if s == nil {
			if err == nil {
				t.Error("no state and no error")
			}
			return
		}
		attached := map[id.ID]bool{}
		for x := range s.Tasks.All() {
			attached[x] = true
		}
		o := (&plan.Basis{State: s, Attached: attached, Key: networktest.Key(1), Underlay: testUnderlay}).Plan().IPv4
		for e, value := range o.Router.Elements {
			if e.Key != strconv.Quote(overlay.VXLANLink) { // the only name, and a constant
				checkText(t, e.Key)
			}
			checkText(t, value)
		}
		names.List{}.Update(s, func(task id.ID) string { return task.String() })
	})
}

// checkText fails if text could contain a second nft command.
func checkText(t *testing.T, text string) {
	t.Helper()
	for _, c := range text {
		if (c < '0' || c > '9') && (c < 'a' || c > 'z') && c != '.' && c != ':' && c != '/' && c != ' ' {
			t.Fatalf("text for nft contains %q: %q", c, text)
		}
	}
}
