package node

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager"
)

func TestTheRefusalOfALeaveSaysWhatTheSwarmWouldLose(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		voters     manager.VoterCounts
		want, hint string
	}{
		"a learner":           {manager.VoterCounts{Others: 1, Managers: 1, Reachable: 1}, "has no vote yet", "demote it first"},
		"two":                 {manager.VoterCounts{Self: true, Others: 1, Managers: 1, Reachable: 1}, "one of 2 managers: 1 would remain", "demote it first"},
		"two, one is dead":    {manager.VoterCounts{Self: true, Others: 1, Managers: 1}, "reaches no quorum", "--force"},
		"two and the witness": {manager.VoterCounts{Self: true, Others: 2, Managers: 1, Reachable: 2}, "one of 2 managers: 1 would remain", "demote it first"},
		"three, one is dead":  {manager.VoterCounts{Self: true, Others: 2, Managers: 2, Reachable: 1}, "1 can be reached and 2 are needed", "demote those"},
		"four, one is dead":   {manager.VoterCounts{Self: true, Others: 3, Managers: 3, Reachable: 2}, "3 would remain, but 1 of the other voters cannot be reached, so they tolerate the loss of 0 more", "demote it first"},
		"four, two are dead":  {manager.VoterCounts{Self: true, Others: 3, Managers: 3, Reachable: 1}, "reaches no quorum", "--force"},
		"five, two are dead":  {manager.VoterCounts{Self: true, Others: 4, Managers: 4, Reachable: 2}, "2 can be reached and 3 are needed", "demote those"},
	} {
		if err := refuseMemberToLeave(tt.voters); !strings.Contains(err.Error(), tt.want) || !strings.Contains(rpc.HintOf(err), tt.hint) {
			t.Errorf("%s: %v, hint %q; want %q and %q", name, err, rpc.HintOf(err), tt.want, tt.hint)
		}
	}
}
