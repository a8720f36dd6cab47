//go:build lab

package exec

import "github.com/skep-project/skep/integration/internal/fixture"

// crashingStack has a service that never runs for long, and discards its output.
const crashingStack = `cat >/tmp/shop.yml <<'END'
services:
  app:
    image: alpine
    command: ["false"]
    tty: true
    init: true
    stop_grace_period: 1s
    logging: {driver: none}
    environment: {DB: '{{.Service.Name}}:{{secret "pw"}}'}
    secrets: [pw]
    deploy: {labels: {tier: gold}, restart_policy: {delay: 1m}, placement: {constraints: [node.hostname==w1]}}
secrets:
  pw: {file: /tmp/pw, template_driver: golang}
END
printf 'hunter2-{{.Service.Name}}-{{.Service.Labels.tier}}' >/tmp/pw && ctl stack deploy --detach -c /tmp/shop.yml shop`

func oneOffCommands(s *fixture.Stage) {
	const jobs, value = `ctl service ls -q --filter mode=replicated-job`, "shop_app:hunter2-shop_app-gold"
	const noJobs = `test -z "$(` + jobs + `)" && echo none`
	s.Must("m2", crashingStack)
	s.MustExit("m2", `ctl service run shop_app sh -c 'echo $DB >&2; seq 20000; exit 7' >/tmp/out 2>/tmp/err`, 7)
	s.Must("m2", `seq 20000 | cmp - /tmp/out && cat /tmp/err`, value)
	s.MustExit("m2", `echo 'echo $DB $A $(id -u); exit 3' | ctl service run -i -e A=b -u 7 --image alpine --entrypoint sh shop_app`, 3, value+" b 7")
	s.Must("m2", `script -qec 'ctl service run -it shop_app tty' /dev/null`, "/dev/pts/")
	s.Must("m2", `echo "[$(ctl service run web true 2>&1)]"`, "[]")
	// A command that is stopped has no result, whatever its exit code.
	s.Must("m2", `(ctl service run -i web sh -c 'trap "exit 0" TERM; echo began; sleep 1d & wait'; echo "code $?") </dev/null >/tmp/stopped 2>&1 &`)
	s.Until("m2", `cat /tmp/stopped`, "began")
	s.Must("m2", `ctl service rm $(`+jobs+`)`)
	s.Until("m2", `cat /tmp/stopped`, "code 125")
	s.MustExit("m2", `ctl service run web no-such-program`, 125, "did not start", "no-such-program")
	s.MustExit("m2", `ctl service run --image '' web true`, 125, "--image is missing or empty")
	s.Until("m1", `ctl audit ls --action RunService --format '{{.Objects}}'`, `created from service shop_app, program "sh", image docker.io/library/alpine`)

	for _, signal := range []string{"TERM", "KILL"} {
		s.Until("m2", noJobs, "none")
		s.Must("m2", `: >/tmp/out; ctl service run shop_app sh -c 'echo began; sleep 1d' >/tmp/out 2>&1 & echo $! >/tmp/client`)
		s.Until("m2", `cat /tmp/out`, "began")
		s.Must("m2", `kill -`+signal+` $(cat /tmp/client)`)
	}
	// The job outlives a killed ctl, and no name of the service leads to it.
	s.Must("m2", `ctl service inspect --format '{{.JobStatus.OneOff.Source}}' $(`+jobs+`)`, "shop_app")
	s.Must("m2", `ctl exec $(`+jobs+` | xargs ctl service ps -q) sh -c 'me=$(hostname -i) && ! (nslookup tasks.shop_app; nslookup tasks.app) | grep -wF "$me"'`)
	s.Must("w1", `test -z "$(find /var/lib/skep -xdev -type f | xargs grep -ls hunter2-)"`)
	s.Must("m2", `ctl service run -d shop_app true && ctl stack rm shop`, "shop_app-run-")
	s.Until("m2", noJobs, "none")
}
