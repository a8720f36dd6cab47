//go:build lab

package exec

import (
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
)

// bareImage loads bare:1, which has only a static web server and its files.
const bareImage = `mkdir /tmp/bare && cd /tmp/bare && ctl cp -L web.1:/bin/busybox httpd && echo hello >up && tar cf layer.tar * &&
	arch=$(ctl version --format '{{.Client.Arch}}') sum=$(sha256sum layer.tar | cut -c-64) &&
	echo '{"os":"linux","architecture":"'$arch'","rootfs":{"type":"layers","diff_ids":["sha256:'$sum'"]}}' >config.json &&
	echo '[{"Config":"config.json","RepoTags":["bare:1"],"Layers":["layer.tar"]}]' >manifest.json && tar c *.json layer.tar | ctl image load --node w1 -`

const create = `ctl service create -q --constraint node.hostname==w1 --no-resolve-image --update-monitor 100ms --stop-grace-period 100ms `

// withoutShell leaves the services app, with /dev/busybox, and shared.
func withoutShell(s *fixture.Stage) {
	const quick = create + "--health-start-interval 100ms "
	s.Must("m2", bareImage)
	s.Must("m2", quick+`--name app --network isolated --read-only --userns private --cap-drop ALL --health-http 8080/up bare:1 /httpd -f -p 8080`)
	s.Must("m2", quick+`--name shared --network host --health-tcp 8099 bare:1 /httpd -f -p 127.0.0.1:8099`)
	s.Must("m2", quick+`-d --name missing --network isolated --health-http 8080/none --health-interval 200ms bare:1 /httpd -f -p 8080`)
	s.Until("m2", `ctl service ps --no-trunc missing`, "unhealthy: status 404 from HTTP 8080/none")
	s.Must("m2", quick+`-d --name deaf --network isolated --health-tcp 8081 --health-start-period 1h bare:1 /httpd -f -p 8080`)
	s.Until("m2", `ctl explain deaf`, "ctl port-forward ")
	s.Must("m2", `$(ctl explain deaf | grep -o 'ctl port-forward .*') >/tmp/deaf 2>&1 & echo $! >/tmp/forwarder`)
	s.Until("m2", get+`$(grep -oP '^127.0.0.1:\K\d+' /tmp/deaf); cat /tmp/deaf`, "no connection to port 8081: connection refused")
	s.Must("m2", `kill $(cat /tmp/forwarder) && ctl service rm missing deaf`)

	s.MustExit("m2", `ctl exec app.1 sh`, 127, "ctl cp busybox app.1:/dev/busybox")
	code, err := guide.Code("../../../docs/how-to/look-into-a-task.md", "## An image without a shell", "-it=-i")
	if err != nil {
		s.Fatal(err)
	}
	s.Must("m2", "cd /tmp/bare && cp httpd busybox && echo '/dev/busybox cat /up' | {\n"+code+"\n}", "hello")
}

// stall begins a download and does not read it before /tmp/resume exists.
const stall = `(curl -sS --noproxy '*' 127.0.0.1:8080/dev/large |
	{ head -c 1 >/dev/null; echo began >/tmp/began; until test -e /tmp/resume; do sleep 0.1; done; wc -c; }) >/tmp/stalled 2>&1 &`

const get = `curl -sS --noproxy '*' 127.0.0.1:`

func forwards(s *fixture.Stage) {
	s.MustExit("m2", `ctl port-forward none 8080`, 1, `task "none" not found`)
	s.Must("m2", `ctl port-forward app 8080 9080:8080 8099 >/tmp/forward 2>&1 & echo $! >/tmp/forwarder`)
	s.Until("m2", `cat /tmp/forward`, "127.0.0.1:8080 -> app:8080\n127.0.0.1:9080 -> app:8080\n127.0.0.1:8099 -> app:8099\n")
	s.MustExit("m2", `ctl port-forward app 0:80 9080:81`, 1, "address already in use", "0:81 chooses a free one")
	s.Must("m2", get+`9080/httpd | cmp - /tmp/bare/httpd`)
	s.Must("m2", `for i in $(seq 20); do `+get+`8080/up & done | grep -c hello`, "20")
	s.Must("m2", "! "+get+"8099/up") // only the node has this port
	s.Until("m2", `cat /tmp/forward`, "forward to app:8099: no connection to port 8099: connection refused")
	s.Until("m1", `ctl audit ls --action Forward --format '{{.Who}} {{.Objects}}'`, "user:uid:0 task app.1 (asked to connect to port 8080), node w1")

	// A client that does not read delays neither other streams nor the stop of its task.
	s.Must("m2", `ctl exec app /dev/busybox truncate -s 1G /dev/large`)
	s.Must("m2", stall)
	s.Until("m2", `cat /tmp/began`, "began")
	s.Must("m2", get+`8080/up && ctl exec web.1 true && ctl service update -q --force app && `+get+`8080/up`, "hello\n")
	s.Must("m2", `kill -9 $(cat /tmp/forwarder) && while `+get+`8080/up; do :; done; touch /tmp/resume`)
	s.Until("m2", `cat /tmp/stalled`, "reset by peer")

	forwardsOfTeams(s)
	s.Must("m2", `ctl service rm app shared shop`)
}

func forwardsOfTeams(s *fixture.Stage) {
	const sam = "export XDG_CONFIG_HOME=/run/sam; ctl "
	s.Must("m1", `ctl team create shop && ctl user create --team shop --role operator -o /run/sam.ctx sam`)
	s.Must("m1", sam+`context create sam --from /run/sam.ctx && ctl context use sam`)
	s.Must("m1", create+`--name shop --health-tcp 8080 --health-start-interval 1s alpine httpd -f -p 8080 -h /etc`)
	s.MustExit("m1", sam+`port-forward app 8080`, 1, "not found")
	s.Must("m1", sam+`port-forward shop 8080 8099 >/tmp/forward 2>&1 &`)
	s.Until("m1", get+"8080/passwd", "root:")
	s.Must("m1", "! "+get+"8099/up")
	s.Until("m1", `cat /tmp/forward`, "no connection to port 8099")

	// The server waits for the end of this request. The removal of the user cuts the connection.
	s.Must("m1", `bash -c 'exec 3<>/dev/tcp/127.0.0.1/8080; printf GET >&3; cat <&3' >/tmp/open 2>&1 &`)
	s.Until("m1", `ctl exec shop netstat -tn`, "ESTABLISHED")
	s.Must("m1", `ctl user rm sam`)
	s.Until("m1", `cat /tmp/open`, "reset by peer")
}
