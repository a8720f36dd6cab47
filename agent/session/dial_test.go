package session

import (
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestTheClientPassesOnRequestsForStreams(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		want := &dispatchv1.DialRequest{Stream: []byte("stream"), Manager: f.managers[0].entry.GetNode()}
		f.managers[0].first = []*dispatchv1.SessionResponse{{Dials: []*dispatchv1.DialRequest{want}}}
		var got []*dispatchv1.DialRequest
		f.cfg.OnDial = func(r *dispatchv1.DialRequest) { f.record(func() { got = append(got, r) }) }
		f.start(t)
		synctest.Wait()
		f.record(func() {
			if len(got) != 1 || !proto.Equal(got[0], want) {
				t.Errorf("received %v, want %v", got, want)
			}
		})
	})
}
