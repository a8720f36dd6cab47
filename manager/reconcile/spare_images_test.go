package reconcile

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const alpine = "alpine" // the image of testCluster.create

func (tc *testCluster) changeCluster(change func(*modelv1.Cluster)) {
	c := proto.CloneOf(tc.store.Snapshot().Cluster())
	change(c)
	tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

// listImages lets the nodes report an empty inventory, and sets whether the swarm keeps spare images.
func (tc *testCluster) listImages(nodes int, spares bool) {
	tc.changeCluster(func(c *modelv1.Cluster) { c.Spec = &modelv1.ClusterSpec{SpareImages: &spares} })
	for n := range nodes {
		tc.describe(n, func(d *modelv1.NodeDescription) { d.Images = &modelv1.ImageInventory{} })
	}
}

func (tc *testCluster) giveKeys(n int, keys ...uint64) {
	tc.describe(n, func(d *modelv1.NodeDescription) {
		d.Images = &modelv1.ImageInventory{Keys: slices.Sorted(slices.Values(append(keys, d.GetImages().GetKeys()...)))}
	})
}

func (tc *testCluster) failSpare(n int, noRoom bool) {
	tc.describe(n, func(d *modelv1.NodeDescription) {
		d.Images.Faults = []*modelv1.SpareImageFault{{Key: imagekey.For(alpine, serviceID(1)).FaultKey(), NoRoom: noRoom}}
	})
}

// spareNodes returns the nodes that must pull an image of service 1, and those that must only keep one.
func (tc *testCluster) spareNodes() (pull, keep []int) {
	for node, list := range SpareImages(tc.store.Snapshot()) {
		for _, img := range list.GetImages() {
			if id.ID(img.GetService()) != serviceID(1) {
				continue
			}
			if img.GetPull() {
				pull = append(pull, int(node[15]))
			} else {
				keep = append(keep, int(node[15]))
			}
		}
	}
	slices.Sort(pull)
	return pull, keep
}

// puller returns the only node that must pull an image of service 1.
func (tc *testCluster) puller() int {
	tc.t.Helper()
	pull, keep := tc.spareNodes()
	if len(pull) != 1 || len(keep) > 0 {
		tc.t.Fatalf("nodes %v pull and %v keep the image, want one that pulls", pull, keep)
	}
	return pull[0]
}

func (tc *testCluster) wantKeeper(when string, n int) {
	tc.t.Helper()
	if pull, keep := tc.spareNodes(); len(pull) > 0 || !slices.Equal(keep, []int{n}) {
		tc.t.Errorf("%s: nodes %v pull and %v keep the image, want only %d to keep it", when, pull, keep, n)
	}
}

// runningNodes returns the nodes of the running tasks of service 1, by slot.
func (tc *testCluster) runningNodes() (nodes []int) {
	for _, t := range tc.tasks(1, running) {
		nodes = append(nodes, int(t.Node[15]))
	}
	return nodes
}

func (f *fakeAgents) cutPower(n int) {
	f.up[n] = false
	f.w.setNodeState(n, modelv1.NodeState_NODE_STATE_DOWN)
}

func withAvailability(a modelv1.Availability) func(*modelv1.Node) {
	return func(n *modelv1.Node) { n.Spec.Availability = a }
}

func TestTheSpareImageFollowsItsServiceAndDoesNotWander(t *testing.T) {
	runCluster(t, 8, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(8, true)
		tc.create(1, 1, nil)
		f.settleFor(time.Minute)
		first := tc.puller()
		tc.giveKeys(first, imagekey.Public(alpine))
		for n := 8; n < 40; n++ {
			tc.node(n, nil)
			tc.giveKeys(n)
			f.up[n] = true
		}
		tc.wantKeeper("after more nodes have joined", first)
		tc.setNodeState(first, modelv1.NodeState_NODE_STATE_UNKNOWN)
		tc.wantKeeper("while the daemon restarts", first)
		tc.setNodeState(first, modelv1.NodeState_NODE_STATE_READY)
		tc.report(tc.tasks(1, running)[0], taskstate.Failed)
		tc.wantKeeper("while the task restarts", first)
		f.settleFor(time.Minute)

		tc.edit(1, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "debian"}}, nil)
		f.hang = ofRevision(2)
		f.settleFor(10 * time.Second)
		tc.wantKeeper("until the update has replaced the task", first)
		f.hang = nil
		f.settleFor(time.Minute)
		if got := tc.puller(); got != first || SpareImages(tc.store.Snapshot())[nodeID(got)].GetImages()[0].GetImage() != "debian" {
			t.Errorf("after the update, node %d pulls, want node %d to pull the new image", got, first)
		}

		tc.giveKeys(first, imagekey.Public("debian"))
		tc.node(first, withAvailability(modelv1.Availability_AVAILABILITY_DRAIN))
		second := tc.puller()
		tc.giveKeys(second, imagekey.Public("debian"))
		f.cutPower(second)
		if third := tc.puller(); second == first || third == first || third == second || third == tc.runningNodes()[0] {
			t.Errorf("nodes %d, %d and %d had the spare image, want three nodes that do not run the task", first, second, third)
		}

		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		if lists := SpareImages(tc.store.Snapshot()); len(lists) > 0 {
			t.Errorf("after the removal: %v, want no spare image", lists)
		}
	})
}

func TestOnlyANodeThatCouldRunTheTaskGetsTheSpareImage(t *testing.T) {
	t.Parallel()
	described := func(change func(*modelv1.NodeDescription)) func(*testCluster) {
		return func(tc *testCluster) { tc.describe(1, change) }
	}
	for name, change := range map[string]func(*testCluster){
		"paused": func(tc *testCluster) { tc.node(1, withAvailability(modelv1.Availability_AVAILABILITY_PAUSE)) },
		"pending": func(tc *testCluster) {
			tc.node(1, func(n *modelv1.Node) { n.Membership = modelv1.Membership_MEMBERSHIP_PENDING })
		},
		"unknown":      func(tc *testCluster) { tc.setNodeState(1, modelv1.NodeState_NODE_STATE_UNKNOWN) },
		"full disk":    func(tc *testCluster) { tc.setCondition(1, diskPressure) },
		"constraint":   described(func(d *modelv1.NodeDescription) { d.Hostname = "edge" }),
		"platform":     described(func(d *modelv1.NodeDescription) { d.Os, d.Architecture = "linux", "arm64" }),
		"memory":       described(func(d *modelv1.NodeDescription) { d.Resources.MemoryBytes = 1 }),
		"no inventory": described(func(d *modelv1.NodeDescription) { d.Images = nil }),
		"loaded":       func(tc *testCluster) { tc.giveKeys(0, imagekey.Loaded(alpine, "sha256:aa")...) },
		"perhaps loaded": func(tc *testCluster) {
			tc.describe(0, func(d *modelv1.NodeDescription) { d.Images = nil })
		},
		"setting": func(tc *testCluster) { tc.listImages(2, false) },
		"team": func(tc *testCluster) {
			team := &modelv1.Team{Id: idN(9, 1).Bytes(), Spec: &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}, Constraints: []string{"node.hostname==dev00"}}}
			tc.write(&logv1.Operation{Op: &logv1.Operation_PutTeam{PutTeam: team}},
				&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimTeamStack, Key: "shop", Owner: team.GetId()}}})
		},
		"rules for images": func(tc *testCluster) {
			tc.changeCluster(func(c *modelv1.Cluster) { c.ImageTrust.Enforce = true })
		},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.listImages(2, true)
				tc.giveMemory(2, 10)
				tc.create(1, 1, func(s *modelv1.Service, template *modelv1.TaskTemplate) {
					s.Spec.Name, template.Reservations = "shop_web", &modelv1.Resources{MemoryBytes: 5}
					template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname!=edge"}, Platforms: []string{"linux/amd64"}}
				})
				f.settleFor(time.Minute)
				tc.changeCluster(func(c *modelv1.Cluster) {
					c.ImageTrust = &modelv1.ImageTrust{Rules: []*modelv1.ImageRule{{Pattern: "registry.test/*"}}} // it only warns
				})
				tc.puller()
				change(tc)
				if lists := SpareImages(tc.store.Snapshot()); len(lists) > 0 {
					t.Errorf("got %v, want no spare image", lists)
				}
			})
		})
	}
}

func TestPinnedGlobalAndSpreadServicesGetNoSpareImage(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(3, true)
		tc.createPinned(1, 1, "data")
		tc.create(2, 2, nil)
		tc.create(3, 0, nil)
		tc.create(4, 0, func(s *modelv1.Service, template *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
			template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev00"}}
		})
		f.settleFor(time.Minute)
		if spares := Spares(tc.store.Snapshot()); len(spares) > 0 {
			t.Errorf("got %+v, want no spare image", spares)
		}
	})
}

func TestANodeHasTheCredentialsOnlyUntilItHasTheSpareImage(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(2, true)
		tc.create(1, 1, func(s *modelv1.Service, template *modelv1.TaskTemplate) {
			template.Container.Image = "docker.io/bee/app:1"
			s.RegistryAuths = []*modelv1.RegistryAuth{{Registry: "former.test", Username: "wasp"}, {Registry: "docker.io", Username: "bee"}}
		})
		f.settleFor(time.Minute)
		for _, step := range []struct {
			service int
			user    string
		}{{2, "bee"}, {1, ""}} { // the copy of another service does not count
			tc.giveKeys(1, imagekey.Private("docker.io/bee/app:1", serviceID(step.service)))
			if got := SpareImages(tc.store.Snapshot())[nodeID(1)].GetImages(); len(got) != 1 || got[0].GetRegistryAuth().GetUsername() != step.user {
				t.Errorf("with the image of service %d: got %v, want one image with the user %q", step.service, got, step.user)
			}
		}
	})
}

func TestAFailedSparePullGoesToAtMostThreeNodes(t *testing.T) {
	runCluster(t, 10, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(10, true)
		tc.create(1, 1, nil)
		f.settleFor(time.Minute)
		full := tc.puller()
		tc.failSpare(full, true)
		var pull []int
		for _, want := range []int{2, 3, 3} {
			if pull, _ = tc.spareNodes(); len(pull) != want {
				t.Fatalf("nodes %v pull, want %d", pull, want)
			}
			for _, n := range pull {
				tc.failSpare(n, n == full)
			}
		}
		tc.giveKeys(pull[2], imagekey.Public(alpine))
		tc.wantKeeper("after one pull has succeeded", pull[2])
	})
}

func TestAFailoverGoesStraightToTheSpareImage(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*fakeAgents){
		"lost": func(f *fakeAgents) { f.cutPower(0) },
		"silent, then lost": func(f *fakeAgents) {
			f.hang = anyTask
			f.silence(0, phrase.Silence(false, false))
			f.settleFor(5 * time.Second)
			f.cutPower(0)
		},
		"drained": func(f *fakeAgents) { f.w.node(0, withAvailability(modelv1.Availability_AVAILABILITY_DRAIN)) },
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 8, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.listImages(8, true)
				tc.create(1, 1, nil)
				f.settleFor(time.Minute)
				tc.giveKeys(6, imagekey.Public(alpine))
				leave(f)
				f.hang = anyTask
				f.settleFor(10 * time.Second)
				tc.wantKeeper("until the task runs", 6)
				f.hang = nil
				f.settleFor(10 * time.Second)
				if got := tc.runningNodes(); !slices.Equal(got, []int{6}) {
					t.Errorf("the task runs on %v, want 6", got)
				}
			})
		})
	}
}

func TestAServiceWithAClusterVolumeFailsOverToASpareThatReachesTheVolume(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.listImages(3, true)
		c.createVolume("data")
		c.createFrom(1, 1, mounting("data"))
		c.wantOn(1, 0)
		for _, faulty := range []int{2, 1} {
			c.hosts[faulty].plugin.Fault, c.hosts[3-faulty].plugin.Fault = "no socket", ""
			if c.rest(); c.puller() == faulty {
				t.Errorf("node %d pulls the spare image, although its plugin does not work", faulty)
			}
		}
		c.hosts[1].plugin.Fault = ""
		c.giveKeys(2, imagekey.Public(alpine))
		c.rest()
		c.node(0, withAvailability(modelv1.Availability_AVAILABILITY_DRAIN))
		c.wantOn(1, 2)
	})
}

func TestAFailoverOfSeveralReplicasStillSpreadsThem(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 3, nil)
		f.settleFor(time.Minute)
		for n := 1; n < 7; n++ {
			tc.node(n, nil)
			f.up[n] = true
		}
		tc.listImages(7, true)
		tc.giveKeys(6, imagekey.Public(alpine))
		f.cutPower(0)
		f.settleFor(time.Minute)
		if got := tc.runningNodes(); !slices.Equal(got, []int{6, 1, 2}) {
			t.Errorf("the tasks run on %v, want 6, 1 and 2", got)
		}
	})
}

func TestAfterAFailedPullANodeWithTheImageComesNext(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]uint64{"pulled": imagekey.Public(alpine), "loaded": imagekey.Loaded(alpine, "sha256:aa")[0]} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 8, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.listImages(8, false)
				tc.giveKeys(6, key)
				tc.create(1, 1, nil)
				f.reject = func(t *store.Task) bool { return t.Node != nodeID(6) }
				f.settleFor(time.Minute)
				if all := tc.tasks(1, anyTask); len(all) != 2 || !slices.Equal(tc.runningNodes(), []int{6}) {
					t.Errorf("%d tasks, running on %v; want the second one on 6", len(all), tc.runningNodes())
				}
			})
		})
	}
}

func TestANodeWithTheImageThatRejectsTheTaskIsNotPreferredAgain(t *testing.T) {
	runCluster(t, 4, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(4, true)
		tc.giveKeys(3, imagekey.Public(alpine))
		tc.create(1, 1, nil)
		f.reject = func(t *store.Task) bool { return t.Node != nodeID(2) }
		f.settleFor(2 * time.Minute)
		if all := tc.tasks(1, anyTask); len(all) != 4 || !slices.Equal(tc.runningNodes(), []int{2}) {
			t.Errorf("%d tasks, running on %v; want the fourth one on 2", len(all), tc.runningNodes())
		}
	})
}

func TestWithoutInventoriesTheTaskHistoryShowsWhoHasTheImage(t *testing.T) {
	runCluster(t, 8, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 1, func(_ *modelv1.Service, template *modelv1.TaskTemplate) {
			template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev06"}}
		})
		f.settleFor(time.Minute)
		tc.edit(1, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: alpine}}, nil)
		f.settleFor(time.Minute)
		f.cutPower(tc.runningNodes()[0])
		f.withoutRegistry(10*time.Second, func(t *store.Task) bool { return t.Node != nodeID(6) })
		if got := tc.runningNodes(); !slices.Equal(got, []int{6}) {
			t.Errorf("after one restart delay, the task runs on %v, want 6", got)
		}
	})
}

// BenchmarkSpareImages plans for 1,000 services with one task each on 50 nodes, after all spare images are pulled.
func TestServicesThatFailOverTogetherDoNotCountOnTheSameRoom(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.giveMemory(1, 10)
		for service := 1; service <= 2; service++ {
			tc.create(service, 1, func(_ *modelv1.Service, m *modelv1.TaskTemplate) { m.Reservations = &modelv1.Resources{MemoryBytes: 5} })
		}
		f.settleFor(time.Minute)
		tc.node(1, nil)
		tc.node(2, nil)
		tc.giveMemory(3, 10)
		tc.describe(1, func(d *modelv1.NodeDescription) { d.Resources.MemoryBytes = 7 })
		tc.listImages(3, true)
		tc.giveKeys(1, imagekey.Public(alpine))
		spares := Spares(tc.store.Snapshot())
		if len(spares) != 2 || spares[0].Holder != nodeID(1) || len(spares[1].Pulls) != 1 || spares[1].Pulls[0].Node != nodeID(2) {
			t.Errorf("got %+v, want node 1 for the first service, and a pull on node 2 for the second", spares)
		}
	})
}

func TestOneNodeThatRejectsATaskDoesNotPutTwoReplicasTogether(t *testing.T) {
	for name, tt := range map[string]struct{ rejecting, want []int }{
		"one node":  {rejecting: []int{1}, want: []int{0, 2}},
		"two nodes": {rejecting: []int{1, 2}, want: []int{0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 4, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.create(1, 1, nil)
				f.settleFor(time.Minute)
				tc.listImages(4, false)
				tc.giveKeys(0, imagekey.Public(alpine))
				f.reject = func(t *store.Task) bool { return slices.Contains(tt.rejecting, int(t.Node[15])) }
				tc.scale(1, 2)
				f.settleFor(time.Minute)
				if got := tc.runningNodes(); !slices.Equal(got, tt.want) {
					t.Errorf("the tasks run on %v, want %v", got, tt.want)
				}
			})
		})
	}
}

func TestOnlyTheSameBuildOfALoadedImageIsItsSpare(t *testing.T) {
	runCluster(t, 5, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(5, true)
		tc.create(1, 1, nil)
		f.settleFor(time.Minute)
		tc.giveKeys(0, imagekey.Loaded(alpine, "sha256:new")...)
		tc.giveKeys(1, imagekey.Loaded(alpine, "sha256:old")...)
		tc.giveKeys(2, imagekey.Public(alpine))
		if s := Spares(tc.store.Snapshot())[0]; s.Obstacle != SpareLoaded {
			t.Errorf("got %+v, want no node with the loaded image", s)
		}
		tc.giveKeys(4, imagekey.Loaded(alpine, "sha256:new")...)
		tc.wantKeeper("after the load", 4)
		f.cutPower(0)
		f.settleFor(time.Minute)
		if got := tc.runningNodes(); !slices.Equal(got, []int{4}) {
			t.Errorf("the task runs on %v, want 4", got)
		}
	})
}

func TestANodeThatHasRejectedTheTaskIsNotItsOnlySpare(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(3, true)
		tc.giveKeys(0, imagekey.Public(alpine))
		f.reject = func(t *store.Task) bool { return t.Node == nodeID(0) }
		tc.create(1, 1, nil)
		f.settleFor(time.Hour)
		if got := tc.puller(); got != 2 {
			t.Errorf("node %d pulls the spare image, want 2", got)
		}
	})
}

func TestAFailedPullAlsoCountsForTheNextUpdateWithThatImage(t *testing.T) {
	runCluster(t, 4, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.listImages(4, false)
		tc.giveKeys(3, imagekey.Public(alpine))
		tc.create(1, 1, nil)
		f.settleFor(time.Minute)
		tc.node(0, withAvailability(modelv1.Availability_AVAILABILITY_PAUSE))
		f.reject = func(t *store.Task) bool { return t.Node != nodeID(3) }
		for force := range uint64(2) {
			tc.edit(1, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: alpine}, Force: force + 1}, nil)
			f.settleFor(time.Minute)
		}
		if got := tc.tasks(1, runsRevision(3)); len(got) != 1 {
			t.Errorf("tasks %v, want one that runs the second update", tc.tasks(1, anyTask))
		}
	})
}

func BenchmarkSpareImages(b *testing.B) {
	const nodes, services = 50, 1000
	tc := newTestCluster(b)
	for n := range nodes {
		tc.node(n, nil)
	}
	tc.listImages(nodes, true)
	for s := range services {
		image := fmt.Sprint("app:", s)
		tc.create(s, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { t.Container.Image = image })
		tc.write(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: idN(4, s).Bytes(), Service: serviceID(s).Bytes(), Node: nodeID(s % nodes).Bytes(), Revision: 1, Slot: 1,
			Desired: taskstate.Running, Status: &modelv1.TaskStatus{State: taskstate.Running},
		}}})
		tc.giveKeys((s+1)%nodes, imagekey.Public(image))
	}
	for b.Loop() {
		if got := len(SpareImages(tc.store.Snapshot())); got != nodes {
			b.Fatalf("%d nodes keep images, want %d", got, nodes)
		}
	}
}
