//go:build lab

package hosts

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

func TestAPublishedPortThatIsClosedOnOneNodeIsNoticed(t *testing.T) {
	testenv.Long(t)
	s := fixture.NewHosts(t, "m1", "w1")
	s.Patience = 2 * time.Minute
	s.Must("m1", "ctl swarm init")
	s.Must("w1", fmt.Sprintf("ctl swarm join --token %s %s:2377", s.Must("m1", "ctl swarm join-token -q worker | tr -d '\\n'"), s.Hosts["m1"].Address()))
	s.Must("m1", "ctl service create -q --no-resolve-image --name web --mode global --init --publish 8080:80 alpine httpd -f -p 0.0.0.0:80")
	s.Until("m1", "ctl network check", "no fault found")
	s.Until("m1", "ctl network check | grep 'clients reach' || true", "")

	s.Must("w1", "nft 'table inet operator { chain closed { type filter hook forward priority 0; tcp dport 8080 drop; }; }'")
	s.Must("m1", "ctl network check", "published port 8080 at w1", "(no answer)")

	s.Must("w1", `nft delete table inet operator && printf '#!/bin/sh\nulimit -c 0\nkill -SEGV $$\n' >/tmp/nft && chmod +x /tmp/nft && `+
		`cp "$(command -v nft)" /tmp/working-nft && mount --bind /tmp/nft "$(command -v nft)" && /tmp/working-nft flush ruleset`)
	s.Until("m1", "ctl node ls", "host check failed")
	s.Must("m1", "ctl explain w1 || true", "network-updates", "nft has crashed")
	s.MustExit("w1", "ctl network check", 1, "the daemon cannot update the network")
	s.MustExit("w1", "ctl host check", 1, "the daemon cannot change the rules for containers")
	s.Must("w1", `umount "$(command -v nft)"`)
	s.Until("m1", "ctl node ls | grep 'host check failed' || true", "")
}
