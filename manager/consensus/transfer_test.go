package consensus

import "testing"

func TestANewLeaderKnowsTheReasonOfTheTransfer(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(1)
	if !g.cores[1].Transfer("its clock is off") {
		t.Fatal("Transfer found no other voter")
	}
	g.settle()
	leader := g.leader()
	if st := leader.Status(); st.TransferredBy != 1 || st.TransferReason != "its clock is off" {
		t.Errorf("transferred by %d, reason %q; want 1 and the reason that it gave", st.TransferredBy, st.TransferReason)
	}
	g.disconnected[leader.Status().RaftID] = true
	g.tick(100)
	if st := g.leader().Status(); st.TransferredBy != 0 || st.TransferReason != "" {
		t.Errorf("an elected leader reports a transfer by %d, reason %q; want none", st.TransferredBy, st.TransferReason)
	}
}

// leader returns the leader among the members with a network.
func (g *testGroup) leader() *Core {
	g.t.Helper()
	for _, m := range g.members() {
		if c := g.cores[m]; !g.disconnected[m] && c.Status().Leading {
			return c
		}
	}
	g.t.Fatal("no member leads")
	return nil
}

// TestANewLeaderDoesNotJudgeSilentMembers has a member that responds to no leader.
func TestANewLeaderDoesNotJudgeSilentMembers(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(100)
	g.disconnected[3] = true
	g.tick(100) // member 2 receives no message of member 3 in this time
	if silent := g.cores[1].Status().Progress[3]; silent.Active || silent.Unjudged {
		t.Errorf("the old leader sees member 3 as %+v, want it neither active nor unjudged", silent)
	}
	if !g.cores[1].Transfer("") {
		t.Fatal("Transfer found no other voter")
	}
	g.settle()
	leader := g.leader()
	if silent := leader.Status().Progress[3]; silent.Active || !silent.Unjudged {
		t.Errorf("a new leader sees member 3 as %+v, want it unjudged", silent)
	}
	g.tick(leader.cfg.ElectionTicks + 1)
	if silent := leader.Status().Progress[3]; silent.Active || silent.Unjudged {
		t.Errorf("an election timeout later the leader sees member 3 as %+v, want it neither active nor unjudged", silent)
	}
}

func TestALeaderDoesNotJudgeAMemberWhileItReconnects(t *testing.T) {
	t.Parallel()
	g := newTestGroup(t, 1, 2, 3)
	g.elect(1)
	g.tick(100)
	g.disconnected[3] = true
	leader := g.leader()
	for _, want := range []bool{true, false} {
		leader.ReportUnreachable(3)
		if got := leader.Status().Progress[3]; got.Active || got.Unjudged != want {
			t.Errorf("the leader sees member 3 as %+v, want it inactive, and unjudged: %v", got, want)
		}
		g.tick(leader.cfg.ElectionTicks + 1)
	}
}
