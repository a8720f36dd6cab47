package node

import "testing"

func TestAMachineThatMayBeACloneRenewsOnlyIfItMust(t *testing.T) {
	t.Parallel()
	suspected := cloneSuspicion{Address: "10.0.0.1:2377"}
	proven := cloneSuspicion{Address: "10.0.0.1:2377", originalAnswers: true}
	for name, tt := range map[string]struct {
		suspicion              cloneSuspicion
		alone, expired, renews bool
	}{
		"no suspicion":                {renews: true},
		"a suspicion":                 {suspicion: suspected},
		"an expired certificate":      {suspicion: suspected, expired: true, renews: true},
		"the only manager":            {suspicion: suspected, alone: true, renews: true},
		"a clone of the only manager": {suspicion: proven, alone: true, expired: true},
	} {
		if why := tt.suspicion.renewalObstacle(tt.alone, tt.expired); (why == "") != tt.renews {
			t.Errorf("%s: the obstacle is %q, want a renewal: %v", name, why, tt.renews)
		}
	}
}
