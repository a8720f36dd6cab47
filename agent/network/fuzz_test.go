package network

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// FuzzState checks that no state breaks the plan or the names.
func FuzzState(f *testing.F) {
	s, api := example()
	publish(s.services[0], tcp, 8080, 80)
	api[0].PublishedAddress, api[0].HostPorts = api[0].GetAttachments()[0].GetAddress(), s.services[0].GetPorts()
	api[1].Ready, api[1].Stopping = false, true
	api[1].Nameservers = []string{"192.0.2.1", "2001:db8::1"}
	for node := range uint32(3) {
		data, err := proto.Marshal(s.stateOf(node + 1))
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
		s, err := parseNextState(in, nil, false)
		if s == nil {
			if err == nil {
				t.Error("no state and no error")
			}
			return
		}
		attached := map[id.ID]bool{}
		for x := range s.tasks.all() {
			attached[x] = true
		}
		o := (&applied{state: s, attached: attached, key: testKey(1), underlay: testUnderlay}).plan().ipv4
		for e, value := range o.router.elements {
			checkText(t, e.key+value)
		}
		nameList{}.update(s, func(task id.ID) string { return task.String() })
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
