//go:build lab

package failover

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

const redisMembers = "cache_redis cache_sentinel"

// redis is Redis with Sentinel, with a client on each host. It uses the same rules of Skep as the stack of PostgreSQL.
type redis struct{ *swarm }

func TestRedisWithSentinelKeepsEachConfirmedRow(t *testing.T) {
	testenv.Long(t)
	r := redis{newSwarm(t, "testdata/redis")}
	r.check(r.Lab.PushImages(r.Ctx, "redis"))
	r.do("ctl stack deploy -c stack.yml cache; ctl config create writer.sh writer.sh")
	r.do("ctl service create -q --name app --network cache_default --init --config writer.sh " + clientFlags + " redis:7 sh /writer.sh")
	r.awaitComplete()
	r.awaitWrites()
	r.runEvents(t, r, []event{
		{"silent-daemon", r.silencePrimary, noPause},
		{"power-primary-and-drain", r.losePrimaryAndDrain, failoverPause},
	})
}

// primaryName returns the host name of the primary, such as "redis2".
func (r redis) primaryName() string {
	r.Helper()
	return r.do("ctl exec " + r.taskOn(r.admin, "cache_sentinel") + " redis-cli sentinel get-master-addr-by-name cache | head -1")
}

func (r redis) primaryTask() string {
	r.Helper()
	return strings.Replace(r.primaryName(), "redis", "cache_redis.", 1)
}

func (r redis) awaitComplete() {
	r.Helper()
	r.awaitOutput("ctl service ls --format '{{.Replicas}}'", 3, "3/3")
	r.awaitOutput("ctl exec "+r.primaryTask()+" redis-cli info replication", 2, "state=online")
	r.awaitOutput("for n in 1 2 3; do ctl exec cache_sentinel.$n redis-cli info sentinel; done", 3, "slaves=2,sentinels=3")
}

func (r redis) storedRows() []string {
	r.Helper()
	out, err := r.output("ctl exec " + r.primaryTask() + " redis-cli smembers rows")
	r.check(err)
	return strings.Fields(out)
}

func (r redis) silencePrimary() {
	before := r.primaryTask()
	r.silenceDaemon(r.target(r.hostOf(before)), redisMembers, 30*time.Second)
	if after := r.primaryTask(); after != before {
		r.Errorf("the primary is %s, want still %s", after, before)
	}
}

// losePrimaryAndDrain cuts the power of the primary, and tries to drain the host of the next primary.
func (r redis) losePrimaryAndDrain() {
	host := r.target(r.hostOf(r.primaryTask()))
	r.cutPower(host)
	r.awaitDown(host)
	r.awaitWrites()
	r.MustExit(r.admin, "ctl node update --availability drain "+r.hostOf(r.primaryTask()), 1, "of 3 tasks available, and has --min-available 2")
	r.awaitWrites()
	r.powerOn(host)
}
