//go:build lab

package exec

import (
	"errors"

	"github.com/skep-project/skep/integration/internal/fixture"
)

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
	s.MustExit("m2", `ctl service run web no-such-program`, 127, "did not start", "no-such-program")
	s.MustExit("m2", `ctl service run -i web -e A=1 env </dev/null`, 127, "put flags of ctl before the service")
	s.MustExit("m1", `export XDG_CONFIG_HOME=/run/sync; ctl user create sync --role supplier --secret shop_pw -o /run/sync.ctx &&
		ctl context create sync --from /run/sync.ctx && ctl --context sync service run web true`, 125, "the role operator is required")
	s.MustExit("m2", `ctl service run --image '' web true`, 125, "--image is missing or empty")
	s.Until("m1", `ctl audit ls --action RunService --format '{{.Objects}} {{.Changes}}'`, `(created from service shop_app) added image docker.io/library/alpine`)

	for _, signal := range []string{"TERM", "KILL"} {
		s.Until("m2", noJobs, "none")
		s.Must("m2", `ctl service run shop_app sh -c 'echo began; sleep 1d' >/tmp/`+signal+` 2>&1 & echo $! >/tmp/client`)
		s.Until("m2", `cat /tmp/`+signal, "began")
		s.Must("m2", `kill -`+signal+` $(cat /tmp/client)`)
	}
	s.Until("m2", `cat /tmp/TERM`, "was removed, which stops its command")
	// The job outlives a killed ctl, and no name of the service leads to it.
	s.Must("m2", `ctl service inspect --format '{{.JobStatus.OneOff.Source}}' $(`+jobs+`)`, "shop_app")
	s.Must("m2", `ctl exec $(`+jobs+` | xargs ctl service ps -q) sh -c 'me=$(hostname -i) && ! (nslookup tasks.shop_app; nslookup tasks.app) | grep -wF "$me"'`)
	s.Must("w1", `test -z "$(find /var/lib/skep -xdev -type f | xargs grep -ls hunter2-)"`)
	s.Must("m2", `ctl service run -d shop_app true && ctl stack rm shop`, "shop_app-run-")
	s.Until("m2", noJobs, "none")
}

// oneOffDuringRestart lets commands end while the daemon of their node, or that of the client, is down.
func oneOffDuringRestart(s *fixture.Stage) {
	for _, host := range []string{"w1", "m2"} {
		await, out := "until test -e /fixed/"+host+"; do sleep 0.1; done", "/tmp/restart-"+host
		for name, args := range map[string]string{
			"loud": `web sh -c 'echo began; ` + await + `; echo ended; exit 7'`, "silent": `web sh -c '` + await + `'`, "input": `-i web sh -c 'echo began; sleep 1d'`,
		} {
			s.Must("m2", `(ctl service run `+args+`; echo "code $?") </dev/null >`+out+name+` 2>`+out+name+`.err &`)
		}
		s.Until("m2", `cat `+out+`loud `+out+`input`, "began\nbegan")
		s.Until("m2", `ctl service ls -q --filter mode=replicated-job | wc -l`, "3")
		stopped := s.Hosts[host].StopDaemon(s.Ctx)
		s.Must("w1", "touch /tmp/fixed/"+host)
		if err := errors.Join(stopped, s.Hosts[host].StartDaemon(s.Ctx)); err != nil {
			s.Fatal(err)
		}
		s.Until("m2", `cat `+out+`loud `+out+`silent `+out+`input`, "began\nended\ncode 7\ncode 0\nbegan\ncode 125")
		s.Until("m2", `echo "[$(ctl service ls -q --filter mode=replicated-job)]"`, "[]")
	}
}
