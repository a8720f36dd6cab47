package teams_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestATeamLearnsThatAHostHasItsPortButNotWhichProcess(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		checks := 0
		w.SetCallNode(func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, response proto.Message) error {
			if network, is := response.(*localv1.CheckNetworkResponse); is && node == swarmtest.Num(1) { // it has no task
				checks++
				network.Faults = []string{"no route to bank_db"}
				for _, port := range []string{"8080/tcp", "8080/udp", "9090/tcp"} {
					network.Faults = append(network.Faults, hostfault.KeptPort{Port: port}.Sentence("process sshd (7)"))
				}
			}
			return nil
		})
		w.must(w.team("shop", `allow: "port=8080"`))
		w.must(w.service(w.as("shop"), "shop_web", onWorkers, "spec {ports {published: 8080 target: 80}}"))
		w.run()
		const want = "shop_web: port 8080/tcp is not available on node dev01"
		for _, wantChecks := range []int{1, 1, 2} {
			resp, err := w.as("shop").Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "shop_web"})
			if f := resp.GetFindings(); len(f) != 1 || f[0].GetCause() != want || strings.Contains(resp.String(), "sshd") || checks != wantChecks {
				w.Errorf("got %v, %v after %d checks; want only %q after %d", resp, err, checks, want, wantChecks)
			}
			time.Sleep(3 * time.Second)
		}
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "shop_web"})
		if f := resp.GetFindings(); len(f) != 1 || f[0].GetCause() != want {
			w.Errorf("an admin got %v, %v; want only %q", resp, err, want)
		}
	})
}

func TestATeamLearnsOnWhichNodeItsPortsWereNotChecked(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.SetCallNode(func(_ context.Context, node id.ID, _ dispatchv1.StreamKind, _, _ proto.Message) error {
			if node == swarmtest.Num(1) {
				return errdefs.ErrFailedPrecondition
			}
			return nil
		})
		w.must(w.team("shop", `allow: "port=8080"`))
		w.must(w.service(w.as("shop"), "shop_web", onWorkers, "spec {ports {published: 8080 target: 80}}"))
		w.run()
		const want = "shop_web: its ports were not checked on node dev01"
		resp, err := w.as("shop").Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "shop_web"})
		if f := resp.GetFindings(); len(f) != 1 || f[0].GetCause() != want {
			w.Errorf("got %v, %v; want only %q", resp, err, want)
		}
	})
}
