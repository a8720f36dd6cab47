//go:build lab

package clustervolumes

import (
	"testing"

	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/internal/testenv"
)

func TestOperations(t *testing.T) {
	testenv.Long(t)
	s := newSwarm(t, "m1", "w1", "w2")
	s.startDriver()
	s.step("a mistyped image and an update detach nothing", updates)
	s.step("a volume grows under its writer, and without one", growth)
	s.step("the driver gets its secret and its topology", secretAndTopology)
	s.step("neither stack rm nor prune deletes a volume", stack)
	s.step("docker volume inspect shows the volume", dockerInspect)
	s.step("a volume that was removed with its data kept can be adopted", adoption)
	s.step("a failing or hanging call delays only its own volume", faultyCalls)
	s.step("a forced detach ends one that the driver never confirms", forcedDetach)
	s.step("a writer continues through an update of the driver and restarts of the daemon", restarts)
}

func updates(s *swarm) {
	host := s.startWriter("app", "")
	s.undisturbed("app", func() {
		s.do("ctl service update -d --no-resolve-image --image alpine:mistyped app")
		s.Until("m1", "ctl service ps app", "Rejected")
	})
	task := s.taskOn("app", host)
	s.do("ctl service update -q --image alpine:3 --env-add NEW=1 app")
	if s.taskOn("app", s.writes("app", "")) == task {
		s.Error("the update has not replaced the task")
	}
	s.wantCalls("ControllerUnpublishVolume", "app", 0)
	s.remove("app")
}

func growth(s *swarm) {
	const fill = "ctl exec small.1 sh -c 'fallocate -l $0 /data/big && echo fits; rm /data/big' "
	s.startWriter("small", "--required-bytes 16M")
	s.do(fill+"32M", "No space left")
	s.undisturbed("small", func() {
		s.do("ctl volume update --required-bytes 64M small")
		s.Until("m1", fill+"32M", "fits")
	})
	s.do("ctl service scale small=0")
	s.awaitOnlyOn("small")
	s.do("ctl volume update --required-bytes 128M small; ctl service scale small=1")
	s.Until("m1", fill+"100M", "fits")
	s.remove("small")
}

func secretAndTopology(s *swarm) {
	s.do("printf sesame | ctl secret create storage-key -")
	for _, want := range []string{"w1", "w2"} {
		if got := s.startWriter("on-"+want, "--opt key=sesame --secret key:storage-key --topology-required host="+want); got != want {
			s.Errorf("the writer runs on %s, want %s", got, want)
		}
		s.MustExit("m1", "ctl secret rm storage-key", 1, "on-"+want)
		s.remove("on-" + want)
	}
}

const stackFile = `services:
  app:
    image: alpine
    command: [sh, -c, "echo started >>/data/starts; exec sleep 86400"]
    stop_grace_period: 1s
    x-skep: {exclusive: true}
    volumes:
      - {type: cluster, source: orders, target: /data}
volumes:
  orders: {external: true}
`

func stack(s *swarm) {
	s.createVolume("orders", "--failover")
	s.do("echo '" + stackFile + "' >stack.yml")
	for _, starts := range []string{"1", "2"} {
		s.do("ctl stack deploy -c stack.yml shop")
		s.Until("m1", "ctl exec shop_app.1 grep -c started /data/starts", starts)
		s.do("ctl stack rm shop")
		s.awaitOnlyOn("orders")
		s.do("ctl volume prune --all --force")
	}
	s.wantCalls("DeleteVolume", "orders", 0)
}

func dockerInspect(s *swarm) {
	docker := "DOCKER_CONFIG=/run/docker-config DOCKER_HOST=unix:///run/docker.sock " + s.Share("m1", testenv.Built(s, "SKEP_DOCKER"))
	s.startWriter("seen", "")
	s.do("nohup ctl context serve --docker unix:///run/docker.sock >serve 2>&1 </dev/null &")
	s.Until("m1", docker+" volume ls", "seen")
	s.do(docker+" volume inspect seen", `"Driver": "`+csidriver.Name+`"`, `"Scope": "global"`)
	s.remove("seen")
}

func adoption(s *swarm) {
	s.startWriter("kept", "")
	s.do("ctl service rm kept; ctl volume rm --keep-data kept")
	s.startWriter("kept", "--handle "+s.stored("kept").Handle)
	s.remove("kept")
}

func faultyCalls(s *swarm) {
	const sameNode = "--constraint node.hostname==w1"
	ends := map[string]func(){}
	texts := map[string]string{}
	for step, method := range map[string]string{"create": "CreateVolume", "attach": "ControllerPublishVolume", "stage": "NodeStageVolume"} {
		ends[step+"-fails"], texts[step+"-fails"] = s.storage.Inject(csidriver.Fail, method, step+"-fails"), csidriver.FailText
		ends[step+"-hangs"], texts[step+"-hangs"] = s.storage.Inject(csidriver.Hang, method, step+"-hangs"), method+": the driver has not answered"
	}
	for name := range ends {
		s.createVolume(name, "--detach")
		s.createWriter(name, sameNode)
	}
	for name, text := range texts {
		s.Until("m1", "ctl explain "+name+".1", text)
	}
	s.createVolume("sound", "")
	s.createWriter("sound", sameNode)
	s.writes("sound", "")
	s.remove("sound")
	for _, end := range ends {
		end()
	}
	for name := range ends {
		s.writes(name, "")
		if tasks := s.do("ctl service ps -q " + name + " | wc -l"); tasks != "1" {
			s.Errorf("%s has had %s tasks, want one that has waited", name, tasks)
		}
		s.remove(name)
	}
}

func forcedDetach(s *swarm) {
	s.startWriter("stuck", "")
	defer s.storage.Inject(csidriver.Fail, "ControllerUnpublishVolume", "stuck")()
	s.do("ctl service rm stuck")
	s.Until("m1", "ctl volume inspect stuck", csidriver.FailText)
	s.do("ctl volume ls --cluster | grep stuck", "detaching")
	s.do("ctl volume detach --yes --force stuck; ctl volume rm --keep-data stuck")
}

func restarts(s *swarm) {
	h := s.Hosts[s.startWriter("steady", "")]
	s.MustExit("m1", "ctl service rm disks", 1, "steady")
	s.undisturbed("steady", func() { s.do("ctl service update -q --force disks; ctl service update -q --force disks-api") })
	s.undisturbed("steady", func() {
		s.check(h.StopDaemon(s.Ctx))
		s.confirms("steady", h.Name())
		s.check(h.StartDaemon(s.Ctx))
	})
	s.undisturbed("steady", func() { s.check(h.KillDaemon(s.Ctx), h.StartDaemon(s.Ctx)) })
	s.remove("steady")
	s.Until(h.Name(), "grep '/var/lib/skep/csi.* /dev/loop' /proc/self/mountinfo", "")
}
