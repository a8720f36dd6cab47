package streams

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// as returns the context of a call by a user.
func (f *fixture) as(user string, role modelv1.UserRole) context.Context {
	return rpc.WithCaller(f.ctx, rpc.Caller{Kind: rpc.User, User: user, UserRole: role})
}

// openAll opens streams until the manager refuses one, and returns those that are open.
func (f *fixture) openAll(ctx context.Context, kind dispatchv1.StreamKind) (open []*Stream) {
	f.Helper()
	for range maxNodeStreams + 1 {
		s, err := f.managers[num(1)].Open(ctx, node, kind, wrapperspb.String(""))
		if errdefs.IsResourceExhausted(err) {
			return open
		}
		if err != nil {
			f.Fatal(err)
		}
		open = append(open, s)
	}
	f.Fatalf("%d streams to a node are open, want a limit", len(open))
	return nil
}

func TestTheStreamsToANodeAreLimited(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		open := f.openAll(f.ctx, kind)
		if len(open) != maxNodeStreams {
			t.Errorf("%d streams to a node are open, want %d", len(open), maxNodeStreams)
		}
		open[0].Close()
		synctest.Wait()
		f.open(f.ctx, num(1))
	})
}

// TestViewersLeaveRoomForOperators has viewers who open as many streams of each kind as they can.
func TestViewersLeaveRoomForOperators(t *testing.T) {
	for _, kind := range []dispatchv1.StreamKind{
		dispatchv1.StreamKind_STREAM_KIND_READ_LOGS, dispatchv1.StreamKind_STREAM_KIND_STATS, dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES,
		dispatchv1.StreamKind_STREAM_KIND_CHECK_NETWORK, dispatchv1.StreamKind_STREAM_KIND_LIST_PULLS,
	} {
		t.Run(kind.String(), func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				f.handlers[kind] = echo
				var open []int
				for i := range 3 {
					open = append(open, len(f.openAll(f.as(fmt.Sprintf("viewer%d", i), modelv1.UserRole_USER_ROLE_VIEWER), kind)))
				}
				if !slices.Equal(open, []int{128, 64, 0}) { // enough for the logs of all containers of a node
					t.Errorf("three viewers have %d streams to a node, want 128, 64 and none", open)
				}
				if got := len(f.openAll(f.as("operator", modelv1.UserRole_USER_ROLE_OPERATOR), kind)); got != 64 {
					t.Errorf("an operator has room for %d streams besides the viewers, want 64", got)
				}
			})
		})
	}
}

// TestOneCallerLeavesRoomForOthers has an operator whose dashboard follows all containers.
func TestOneCallerLeavesRoomForOthers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		open := f.openAll(f.as("dashboard", modelv1.UserRole_USER_ROLE_OPERATOR), kind)
		f.open(f.as("uid:0", modelv1.UserRole_USER_ROLE_UNSPECIFIED), num(1))
		open[0].Close()
		synctest.Wait()
		f.open(f.as("dashboard", modelv1.UserRole_USER_ROLE_OPERATOR), num(1))
	})
}

func TestTheUsersOfATeamLeaveRoomForOtherTeams(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.handle(echo)
		var got []int
		for i, team := range []string{"shop", "shop", "bank"} {
			ctx := rpc.WithTeams(f.as(fmt.Sprint("login", i), modelv1.UserRole_USER_ROLE_TEAM_OPERATOR), []string{team})
			got = append(got, len(f.openAll(ctx, kind)))
		}
		if want := []int{maxNodeStreams / 2, 0, maxNodeStreams / 4}; !slices.Equal(got, want) {
			t.Errorf("two users of one team and one of another have %v streams, want %v", got, want)
		}
	})
}
