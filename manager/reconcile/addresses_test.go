package reconcile

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func networkID(n int) id.ID { return idN(5, n) }

// network creates network n, whose name is "net" and its number.
func (tc *testCluster) network(n int, subnet string) {
	tc.write(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
		Id: networkID(n).Bytes(), Spec: &modelv1.NetworkSpec{Name: fmt.Sprint("net", n)}, Subnets: []string{subnet}}}})
}

// inNetworks returns a template whose tasks are in the networks.
func inNetworks(networks ...int) *modelv1.TaskTemplate {
	t := &modelv1.TaskTemplate{}
	for _, n := range networks {
		t.Networks = append(t.Networks, &modelv1.NetworkMembership{Network: networkID(n).Bytes()})
	}
	return t
}

// createIn creates a service in the networks.
func (tc *testCluster) createIn(n int, replicas uint64, mode modelv1.EndpointMode, networks ...int) {
	tc.create(n, replicas, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		s.Spec.EndpointMode, t.Networks = mode, inNetworks(networks...).GetNetworks()
	})
}

const dnsrr = modelv1.EndpointMode_ENDPOINT_MODE_DNSRR

// networksOf returns the numbers of the networks of attachments.
func networksOf(all []store.Attachment) (networks []int) {
	for _, a := range all {
		networks = append(networks, int(a.Network[15]))
	}
	return networks
}

func (tc *testCluster) wantVirtualAddresses(when string, n int, networks ...int) {
	tc.t.Helper()
	if got := networksOf(tc.virtualAddresses(n)); !slices.Equal(got, networks) {
		tc.t.Errorf("%s: virtual addresses in the networks %v, want %v", when, got, networks)
	}
}

func (tc *testCluster) virtualAddresses(n int) []store.Attachment {
	return store.AttachmentsFromProto(tc.store.Snapshot().Service(serviceID(n)).GetVirtualAddresses())
}

func TestPlacedTasksHaveAnAddressInEachNetwork(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.network(2, "10.0.2.0/24")
		tc.createIn(1, 4, 0, 2, 1)
		tc.create(2, 0, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
			t.Networks = inNetworks(1).GetNetworks()
		})
		tc.create(3, 2, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			t.Networks = inNetworks(2).GetNetworks()
			t.Placement = &modelv1.Placement{Constraints: []string{"node.labels.zone==a"}}
		})
		tc.create(4, 1, nil)
		f.settle(synctest.Wait)
		tc.wantTasks(2, "pending without an address", tc.tasks(3, func(t *store.Task) bool { return t.Node.IsZero() && t.Attachments == nil }))
		tc.node(0, func(n *modelv1.Node) { n.Spec.Labels = map[string]string{"zone": "a"} })
		f.settle(synctest.Wait)
		for service, want := range map[int][]int{1: {2, 1}, 2: {1}, 3: {2}, 4: nil} {
			tc.wantTasks([]int{0, 4, 3, 2, 1}[service], fmt.Sprintf("of service %d in the networks %v", service, want),
				tc.tasks(service, func(t *store.Task) bool { return running(t) && slices.Equal(networksOf(t.Attachments), want) }))
			tc.wantVirtualAddresses(fmt.Sprint("service ", service), service, want...)
		}
	})
}

// TestPlansOfOneRoundHaveDifferentAddresses plans services of one network on one snapshot.
func TestPlansOfOneRoundHaveDifferentAddresses(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.node(0, nil)
	tc.network(1, "10.0.1.0/24")
	for n := range 3 {
		tc.createIn(n+1, 5, 0, 1)
	}
	watch := newWatcher(tc.store)
	defer watch.close()
	seen := make(map[string]bool)
	for range 2 { // the second round continues after the first, which was not committed
		r := newRound(Config{Store: tc.store, DB: tc.db, Log: slog.New(slog.DiscardHandler)}, watch.update(), watch)
		r.services(watch)
		for _, p := range slices.Concat(r.plans.planned, r.records.planned) {
			for _, slot := range p.Moves.GetSlots() {
				for _, a := range slot.GetCreate().GetAttachments() {
					seen[string(a.GetAddress())] = true
				}
			}
			for _, op := range p.Unit.GetOperations() {
				for _, a := range op.GetPutService().GetVirtualAddresses() {
					seen[string(a.GetAddress())] = true
				}
			}
		}
		watch.mark(serviceID(1), serviceID(2), serviceID(3))
	}
	if want := 2 * 3 * (5 + 1); len(seen) != want {
		t.Errorf("%d different addresses for %d tasks and services", len(seen), want)
	}
}

func TestTaskWaitsUntilAnAddressIsFree(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/29") // 5 addresses
		tc.createIn(1, 3, dnsrr, 1)
		f.settle(synctest.Wait)
		tc.createIn(2, 4, dnsrr, 1)
		f.settle(synctest.Wait)
		pending := func(t *store.Task) bool { return wanted(t) && t.Node.IsZero() }
		tc.wantTasks(2, "running", tc.tasks(2, running))
		for _, task := range tc.tasks(2, pending) {
			if want := "network net1 has no free address"; task.Reason != want || task.Attachments != nil {
				t.Errorf("pending task has reason %q and attachments %v, want %q", task.Reason, task.Attachments, want)
			}
		}
		before := tc.entries
		time.Sleep(time.Hour + 30*time.Second)
		if tc.entries != before {
			t.Errorf("%d entries proposed while the network is full, want none", tc.entries-before)
		}

		tc.scale(1, 2)
		f.settle(synctest.Wait)
		time.Sleep(59 * time.Second)
		synctest.Wait()
		tc.wantTasks(2, "pending 59 s after an address was released", tc.tasks(2, pending))
		time.Sleep(time.Second)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "pending 60 s after an address was released", tc.tasks(2, pending))
		tc.wantTasks(3, "running 60 s after an address was released", tc.tasks(2, func(t *store.Task) bool { return running(t) && t.Reason == "" }))
		if tc.entries != before+3 { // stop the task, delete it, place another
			t.Errorf("%d entries proposed, want 3 without a conflict", tc.entries-before)
		}
	})
}

func TestWaitingTasksGetTheAddressesOfANewSubnet(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/29") // 5 addresses
		tc.createIn(1, 7, dnsrr, 1)
		tc.write(&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{
			Kind: store.InUse(store.KindNetwork), Key: store.InUseKey(networkID(1), serviceID(1)), Owner: serviceID(1).Bytes()}}})
		f.settle(synctest.Wait)
		tc.wantTasks(5, "running in the full network", tc.tasks(1, running))
		n := proto.CloneOf(tc.store.Snapshot().Network(networkID(1)))
		n.Subnets = append(n.Subnets, "10.0.2.0/29")
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: n}})
		f.settle(synctest.Wait)
		tc.wantTasks(7, "running in both subnets", tc.tasks(1, running))
	})
}

func TestGlobalServiceWaitsUntilAnAddressIsFree(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/30") // 1 address
		tc.create(1, 0, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			s.Spec.Mode, s.Spec.EndpointMode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, dnsrr
			t.Networks = inNetworks(1).GetNetworks()
		})
		f.settle(synctest.Wait)
		first := tc.tasks(1, wanted)
		tc.wantTasks(1, "with the only address", first)
		if got := tc.store.Snapshot().Service(serviceID(1)).GetRefusal(); !strings.HasSuffix(got, " gets no new task: network net1 has no free address") {
			t.Errorf("the service has the refusal %q, want the reason of the other node", got)
		}
		tc.node(int(first[0].Node[15]), func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
		f.settle(synctest.Wait)
		tc.wantTasks(0, "before the address is free", tc.tasks(1, wanted))
		time.Sleep(time.Minute)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "on the other node", tc.tasks(1, running))
		if got := tc.store.Snapshot().Service(serviceID(1)).GetRefusal(); got != "" {
			t.Errorf("the service has the refusal %q although each node that accepts tasks has one", got)
		}
	})
}

// TestGlobalServiceSkipsNodesThatCannotRunIt updates a service of three nodes to a revision with a
// network. One node cannot connect containers, and one that joins later gets no address.
func TestGlobalServiceSkipsNodesThatCannotRunIt(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/30") // 1 address
		tc.network(2, "10.0.2.0/24")
		tc.node(0, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
		tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: nodeID(1).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev01", NetworkFault: "the kernel has no VXLAN"}}}})
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Mode, s.Spec.EndpointMode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, dnsrr
		})
		f.settle(synctest.Wait)
		tc.wantTasks(2, "running", tc.tasks(1, running))

		update := func(networks ...int) {
			tc.edit(1, inNetworks(networks...), nil)
			for range 5 {
				f.settle(synctest.Wait)
				time.Sleep(10 * time.Second)
			}
			if state := tc.store.Snapshot().Service(serviceID(1)).GetUpdate().GetState(); state != modelv1.UpdateState_UPDATE_STATE_COMPLETED {
				t.Errorf("update to the networks %v: %v, want it completed", networks, state)
			}
		}
		update(1)
		tc.wantTasks(1, "of the first revision on the node with a fault", tc.tasks(1, onNode(1, func(t *store.Task) bool { return running(t) && t.Revision == 1 })))
		tc.wantTasks(1, "in the network", tc.tasks(1, onNode(2, func(t *store.Task) bool { return running(t) && t.Revision == 2 })))

		tc.node(0, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_ACTIVE })
		f.settle(synctest.Wait)
		tc.wantTasks(0, "on the node without an address", tc.tasks(1, onNode(0, wanted)))
		update(2)
		tc.wantTasks(2, "in the larger network", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 3 }))
	})
}

func TestTaskWaitsForANodeThatEncryptsOrTheEndOfEncryption(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		setKey := func(key string) {
			tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
				Node: nodeID(0).Bytes(), Description: &modelv1.NodeDescription{WireguardKey: []byte(key)}}}})
		}
		setKey("")
		tc.network(1, "10.0.1.0/24")
		tc.createIn(1, 1, dnsrr, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "waiting for a node that encrypts", tc.tasks(1, func(t *store.Task) bool {
			return t.Node.IsZero() && t.Reason == "no suitable node among 1 (1 cannot encrypt the packets of networks)"
		}))
		setKey("key")
		f.settle(synctest.Wait)
		tc.wantTasks(1, "on the node with a key", tc.tasks(1, running))

		setKey("")
		tc.createIn(2, 1, dnsrr, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(0, "on the node without a key", tc.tasks(2, running))
		cluster := proto.CloneOf(tc.store.Snapshot().Cluster())
		cluster.Spec = &modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}}
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
		f.settle(synctest.Wait)
		tc.wantTasks(1, "without encryption", tc.tasks(2, running))
	})
}

func TestConflictOverAnAddressIsPlannedAgain(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.create(9, 0, nil)
		synctest.Wait()
		taken := 0
		tc.before = func() error { // another task gets the addresses that the first plan contains
			for ; taken < 3; taken++ {
				tc.write(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
					Id: idN(4, taken+1).Bytes(), Service: serviceID(9).Bytes(), Node: nodeID(0).Bytes(), Revision: 1, Slot: uint64(taken + 1),
					Attachments: []*modelv1.Attachment{{Network: networkID(1).Bytes(), Address: []byte{10, 0, 1, byte(taken + 2)}}},
				}}})
			}
			return nil
		}
		tc.createIn(1, 4, 0, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(4, "running", tc.tasks(1, running))
		tc.wantVirtualAddresses("after the conflict", 1, 1)
		if taken != 3 {
			t.Errorf("%d addresses were taken, want 3", taken)
		}
	})
}

// TestAddressIsReusedAsLateAsPossible restarts a task often.
func TestAddressIsReusedAsLateAsPossible(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.createIn(1, 1, dnsrr, 1)
		seen := make(map[netip.Addr]bool)
		for range 100 {
			f.settle(synctest.Wait)
			for _, task := range tc.tasks(1, running) {
				if a := task.Attachments[0].Addr(); seen[a] {
					t.Fatalf("%v was reused after %d tasks", a, len(seen))
				} else {
					seen[a] = true
				}
				tc.report(task, taskstate.Failed)
			}
			time.Sleep(2 * time.Minute)
		}
	})
}

func TestVirtualAddressesFollowTheNetworksOfTheService(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.network(2, "10.0.2.0/24")
		tc.createIn(1, 2, 0, 1)
		f.settle(synctest.Wait)
		tc.wantVirtualAddresses("created", 1, 1)

		tc.edit(1, inNetworks(2), nil)
		synctest.Wait()
		tc.wantVirtualAddresses("updating", 1, 1, 2)
		for range 5 {
			f.settle(synctest.Wait)
			time.Sleep(10 * time.Second)
		}
		tc.wantVirtualAddresses("updated", 1, 2)

		tc.edit(1, nil, func(s *modelv1.Service) { s.Spec.EndpointMode = dnsrr })
		synctest.Wait()
		tc.wantVirtualAddresses("with DNS round robin", 1)
		tc.edit(1, nil, func(s *modelv1.Service) { s.Spec.EndpointMode = modelv1.EndpointMode_ENDPOINT_MODE_VIP })
		synctest.Wait()
		tc.wantVirtualAddresses("without DNS round robin", 1, 2)

		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		synctest.Wait()
		tc.wantVirtualAddresses("removing", 1, 2)
		f.settle(synctest.Wait)
		time.Sleep(time.Minute)
		tc.advanceLogTime(0)
		snap := tc.store.Snapshot()
		if snap.Service(serviceID(1)) != nil {
			t.Error("the service was not removed")
		}
		for n := range 2 {
			for h := range snap.AddressHolders(networkID(n + 1)) {
				t.Errorf("%v is still held a minute after the removal of the service", h.Addr())
			}
		}
	})
}

// TestTheAddressOfALostContainerIsNotGivenToAnother: its node can have lost only the managers, and still reach the others. The
// network has five addresses for tasks.
func TestTheAddressOfALostContainerIsNotGivenToAnother(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/29")
		tc.createIn(1, 2, dnsrr, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "on the node that will be lost", tc.tasks(1, onNode(1, running)))
		f.up[1] = false
		tc.setNodeState(1, modelv1.NodeState_NODE_STATE_DOWN)
		tc.edit(1, nil, func(s *modelv1.Service) { s.Removing = true })
		f.settleFor(2 * time.Minute)
		tc.createIn(2, 5, dnsrr, 1)
		f.settleFor(2 * time.Minute)
		tc.wantTasks(4, "with the other addresses", tc.tasks(2, running))

		f.up[1] = true
		tc.setNodeState(1, modelv1.NodeState_NODE_STATE_READY)
		f.settleFor(2 * time.Minute)
		tc.wantTasks(5, "after the node has ended the container", tc.tasks(2, running))
	})
}

func TestServiceHasNoVirtualAddressInAnIsolatedNetwork(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.write(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
			Id: networkID(2).Bytes(), Spec: &modelv1.NetworkSpec{Name: "isolated", Isolated: true}, Subnets: []string{"10.0.2.0/24"}}}})
		tc.createIn(1, 1, 0, 2, 1)
		f.settle(synctest.Wait)
		tc.wantVirtualAddresses("created", 1, 1)
		tc.wantTasks(1, "with an address in both networks", tc.tasks(1, func(t *store.Task) bool {
			return running(t) && slices.Equal(networksOf(t.Attachments), []int{2, 1})
		}))
	})
}

// TestFailedUpdateKeepsTheVirtualAddress: clients may have stored the address.
func TestFailedUpdateKeepsTheVirtualAddress(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.network(2, "10.0.2.0/24")
		tc.create(1, 1, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
			s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
			t.Networks = inNetworks(1).GetNetworks()
		})
		f.settle(synctest.Wait)
		before := tc.virtualAddresses(1)
		f.crash = func(t *store.Task) bool { return t.Revision == 2 }
		tc.edit(1, inNetworks(2), nil)
		for range 5 {
			f.settle(synctest.Wait)
			time.Sleep(10 * time.Second)
		}
		tc.wantTasks(1, "of the first revision", tc.tasks(1, func(t *store.Task) bool { return running(t) && t.Revision == 1 }))
		if after := tc.virtualAddresses(1); len(before) != 1 || !slices.Equal(after, before) {
			t.Errorf("virtual addresses %v after the rollback, want %v", after, before)
		}
	})
}

// fillSubnet creates service 1 with start-first and a task for each address of network 1.
func (tc *testCluster) fillSubnet() {
	tc.network(1, "10.0.1.0/29")
	tc.create(1, 5, func(s *modelv1.Service, tpl *modelv1.TaskTemplate) {
		s.Spec.EndpointMode, tpl.Networks = dnsrr, inNetworks(1).GetNetworks()
		s.Spec.Update = &modelv1.UpdateConfig{Parallelism: 1, Monitor: 5e9, Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST}
	})
}

func TestStopFirstFreesAnUpdateOrAMoveThatWaitsForAnAddress(t *testing.T) {
	for message, begin := range map[string]func(*testCluster){
		"update completed":   func(tc *testCluster) { tc.edit(1, inNetworks(1), func(*modelv1.Service) {}) },
		"2 of 2 tasks moved": func(tc *testCluster) { tc.balance(1) },
	} {
		t.Run(message, func(t *testing.T) {
			runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.setNodeState(1, modelv1.NodeState_NODE_STATE_DOWN)
				f.up[1] = false
				tc.fillSubnet()
				f.settle(synctest.Wait)
				tc.setNodeState(1, modelv1.NodeState_NODE_STATE_READY)
				f.up[1] = true
				f.settleFor(time.Minute)
				begin(tc)
				f.settleFor(time.Minute)
				tc.wantTasks(1, "waiting", tc.tasks(1, func(t *store.Task) bool { return t.Node.IsZero() }))
				tc.edit(1, nil, func(s *modelv1.Service) {
					s.Spec.Update.Order, s.Spec.Update.NoPrepare = modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, true
				})
				f.settleFor(10 * store.AddressQuarantine) // each new task waits for the address of the old one
				tc.wantTasks(5, "running", tc.tasks(1, running))
				if u := tc.store.Snapshot().Service(serviceID(1)).GetUpdate(); u.GetMessage() != message {
					t.Errorf("update %v after the change to stop-first, want %q", u, message)
				}
			})
		})
	}
}
