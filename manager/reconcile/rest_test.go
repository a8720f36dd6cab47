package reconcile

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var restHistories = flag.Uint64("rest-histories", 40, "the number of random histories of TestPlansComeToRest")

// TestPlansComeToRest mixes planned work on tight nodes. The plans must end while drains last, and an exclusive service
// must never have two containers.
func TestPlansComeToRest(t *testing.T) {
	t.Parallel()
	for seed := range *restHistories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				rng := rand.New(rand.NewPCG(seed, 1))
				tc.giveMemory(3, 10)
				kind := rng.IntN(5)
				template := func() *modelv1.TaskTemplate {
					next := reserving(int64(1 + rng.IntN(8)))
					next.Force, next.Placement = rng.Uint64(), &modelv1.Placement{MaxReplicasPerNode: uint64(rng.IntN(2))}
					if kind == 2 {
						next.Container = pinnedTemplate(0, "db-{{.Task.Slot}}").GetContainer()
					} else if rng.IntN(4) == 0 {
						next.Placement.Constraints = []string{fmt.Sprintf("node.hostname!=dev%02d", rng.IntN(3))}
					}
					return next
				}
				tc.create(1, uint64(2+rng.IntN(3)), func(s *modelv1.Service, t *modelv1.TaskTemplate) {
					first, u := template(), s.GetSpec().GetUpdate()
					t.Container, t.Reservations, t.Placement = first.GetContainer(), first.GetReservations(), first.GetPlacement()
					u.Order, u.NoPrepare, u.Parallelism = modelv1.UpdateOrder(rng.IntN(3)), rng.IntN(5) == 0, uint64(rng.IntN(3))
					u.FailureAction, u.Wait = modelv1.FailureAction(rng.IntN(4)), modelv1.UpdateWait(rng.IntN(3))
					switch kind {
					case 0:
						makeGlobal(s)
					case 1:
						s.Spec.Exclusive, s.Spec.GetReplicated().Replicas = true, 1
					}
				})
				f.settle(synctest.Wait)
				f.rand, f.reject = rng, func(t *store.Task) bool { return t.CreatedIndex%7 == 0 }
				for range 50 {
					switch rng.IntN(16) {
					case 0:
						tc.drainForEver(rng.IntN(3))
					case 1:
						tc.drainFor(rng.IntN(3), 10*time.Second)
					case 2, 3:
						tc.setAvailability(rng.IntN(3), modelv1.Availability_AVAILABILITY_ACTIVE)
					case 4:
						tc.edit(1, template(), nil)
					case 5:
						tc.edit(1, nil, func(s *modelv1.Service) {
							if !orchestrate.Resume(s, time.Now().UnixNano()) {
								_ = orchestrate.RollBack(s, time.Now().UnixNano()) // there may be no previous revision
							}
						})
					case 6:
						tc.balance(1)
					case 7:
						if all := tc.tasks(1, running); len(all) > 0 {
							tc.report(all[rng.IntN(len(all))], taskstate.Failed)
						}
					case 8, 9:
						time.Sleep(4 * time.Second)
					default:
						f.step()
					}
					synctest.Wait()
					if n := len(tc.tasks(1, func(t *store.Task) bool { return !t.Terminal() && !t.Held() && !t.Node.IsZero() })); kind == 1 && n > 1 {
						t.Fatalf("%d tasks of an exclusive service may run", n)
					}
				}
				f.rand, f.reject = nil, nil
				f.settleFor(2 * time.Minute)
				before := tc.entries
				if f.settleFor(time.Minute); tc.entries > before {
					t.Errorf("%d log entries in a minute at rest", tc.entries-before)
				}
			})
		})
	}
}
