package virtualtime

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTwoLockedManagersAndAWitnessReturnAfter45DaysAsTheGuideSays(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(2, &modelv1.ClusterSpec{Autolock: true})
		w := c.workers(1, ms[0])[0]
		ms[0].makeWitness(w, true)
		ms[0].awaitWitness(w, true)
		key := ms[0].unlockKey().GetUnlockKey()
		cutPower(c.hosts, 45*day)
		for _, m := range ms {
			m.mustUnlock(key)
		}
		ms[0].awaitAdvice(forceNewCommand)
		token := ms[0].mustForceNew()
		ms[1].awaitAdvice(joinCommand)
		ms[1].mustJoinAgain(token, ms[0])
		ms[0].awaitWorking(c.hosts...)
		if err := ms[0].update(ms[1], asManager, 0); err != nil {
			t.Fatal(err)
		}
		ms[0].makeWitness(w, true)
		ms[0].awaitWitness(w, true)

		cutPower(c.hosts, time.Minute) // the new certificates are under the same unlock key
		for _, m := range ms {
			m.mustUnlock(key)
		}
		ms[0].awaitWorking(c.hosts...)
	})
}
