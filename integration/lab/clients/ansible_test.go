//go:build lab

package clients

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

func TestAnsibleFindsNothingToChangeInItsSecondRun(t *testing.T) {
	s := newHosts(t, "ansible", "python3-docker", "python3-jsondiff")
	docker := testenv.Built(t, "SKEP_DOCKER")                // docker_stack runs it
	shared, err := os.MkdirTemp("/var/tmp", "skep-ansible-") // in place of SSH to w1
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(shared) })
	serve(s, "m1", defaultSocket)
	serve(s, "w1", shared+"/docker.sock")
	s.Must("m1", "mkdir /tmp/bin && ln -s "+s.Share("m1", docker)+" /tmp/bin/docker && echo 'worker: unix://"+shared+"/docker.sock' >/tmp/testdata/hosts.yml")

	play(s, "deploy.yml -e release=1", "swarm", "worker", "node", "front", "back", "volume", "secret", "config", "plain", "web", "agent", "stack")
	tasks := awaitTasks(s)
	play(s, "deploy.yml -e release=1")
	if again := awaitTasks(s); again != tasks {
		t.Errorf("the second run has replaced the tasks\n%sby\n%s", tasks, again)
	}

	play(s, "deploy.yml -e release=2", "swarm", "node", "secret", "config", "web", "stack")
	play(s, "deploy.yml -e release=2")
	awaitTasks(s)
	play(s, "watch.yml", "exec")

	s.Must("m1", "ctl service scale --detach web=1")
	play(s, "deploy.yml -e release=2 --tags web", "web")

	play(s, "remove.yml", "stack", "services", "secret", "config", "networks", "volume", "worker", "node")
	checkEmpty(s)
}

// ansible is the environment of Ansible's commands. They print only the tasks that change something or fail.
const ansible = "HOME=/tmp PATH=/tmp/bin:$PATH LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ANSIBLE_DISPLAY_OK_HOSTS=0 "

var changedTask = regexp.MustCompile(`(?m)^TASK \[(.*)\] \**\n(?:FAILED - RETRYING.*\n)*changed: `)

// play runs a playbook, which must change exactly the tasks in want.
func play(s *fixture.Stage, arguments string, want ...string) {
	s.Helper()
	out := run(s, ansible+"ansible-playbook -i localhost, -c local -e ansible_python_interpreter=/usr/bin/python3 -e @hosts.yml "+arguments)
	var got []string
	for _, m := range changedTask.FindAllStringSubmatch(out, -1) {
		got = append(got, m[1])
	}
	if !slices.Equal(got, want) {
		s.Errorf("%s has changed %q, want %q", arguments, got, want)
	}
}

// awaitTasks waits until the services of deploy.yml run, and returns the ids of their tasks.
func awaitTasks(s *fixture.Stage) string {
	s.Helper()
	s.Until("m1", "ctl service inspect -f '{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}' web shop_app | grep updating", "")
	s.Until("m1", "ctl service ls --format '{{.Name}} {{.Replicas}}' | cut -d' ' -f1,2", "agent 2/2\nplain 1/1\nshop_app 1/1\nweb 2/2\n")
	return s.Must("m1", "ctl service ps -q agent plain shop_app web | sort")
}
