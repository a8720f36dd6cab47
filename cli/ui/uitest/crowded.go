package uitest

import (
	"fmt"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Crowded returns a small swarm with more than fits into its rows and lists: ports, a long name, mounts, events and log lines.
// Its database writes to a volume without a pin.
func Crowded() *Swarm {
	s := New(1, 2)
	s.AddNetwork("shop")
	db := s.AddService("shop_db", "8.1", 1, "shop")
	db.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
	s.NodeEffects = []*controlv1.Effect{{Text: "shop_db.1 starts on w02."}}
	s.AddService("shop_customer-notification-dispatcher-europe", "2026.03.01-rc1", 12, "shop")
	s.AddService("shop_index", "1.0", 1, "shop")
	s.Replace("shop_index", 1, "", taskstate.Pending, Ago(time.Hour)).Task.Reason = "no suitable node among 3 (3 do not satisfy node.labels.disk==ssd)"

	web := s.AddService("shop_web", "4.18.2", 2, "shop")
	web.Service.Spec.Ports = []*modelv1.PublishedPort{
		{Published: 80, Target: 80}, {Published: 443, Target: 443}, {Published: 8443, Target: 8443}, {Published: 9000, Target: 9000},
		{Published: 5353, Target: 5353, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP},
	}
	for i := range 30 {
		web.Template.Configs = append(web.Template.Configs, &modelv1.FileReference{Name: fmt.Sprint("site-", i), Target: fmt.Sprint("/etc/sites/", i)})
	}
	web.PreviousTemplate = &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: image("shop_web", "4.18.1"), Env: []string{"MODE=old"}}, Networks: web.GetTemplate().GetNetworks(), Configs: web.GetTemplate().GetConfigs(),
	}
	for i := range 1200 {
		s.Log(s.Task("shop_web", 1), Ago(10*time.Minute)+int64(i), fmt.Sprint("GET /p/", i))
	}
	s.Log(s.Task("shop_db", 1), Ago(time.Minute), "dump: "+fmt.Sprintf("%03000d", 0)+" needle at the end")
	s.AddService("shop_idle", "1.0", 0, "shop")
	s.NodeWarnings = []string{"pg.1 has no other node"}
	s.addChanges()
	return s
}

// addChanges adds the events of a busy half hour.
func (s *Swarm) addChanges() {
	at := 30 * time.Minute
	add := func(by, kind, action, name, reason string, attributes ...string) {
		at -= time.Minute
		s.Event(Ago(at), kind, action, name, reason, attributes...).By = by
	}
	const anna = "user:anna"
	add(anna, "swarm", "token-rotated", "prod", "", "role", "worker")
	add(anna, "secret", "rotate", "pw", "", "version", "2")
	add(anna, "token", "revoke", "rack 7", "revoked by user:anna")
	add(anna, "service", "update", "shop_web", "", "revision.new", "2", "changed", "force")
	add(anna, "service", "update", "shop_web", "", "revision.new", "3", "changed", "variable MODE")
	add(anna, "service", "update", "shop_web", "", "revision.new", "2", "changed", "variable MODE", "cause", "rollback")
	add(anna, "service", "update", "shop_web", "", "cause", "balance")
	add("", "service", "update", "shop_db", "", "revision.new", "1", "cause", "rollback", "automatic", "true")
	add("", "service", "rollback-started", "shop_db", "1 of 1 tasks failed")
	for _, node := range []string{"w01", "w01", "w02", "w02", "w02"} {
		add("", "task", "failed", "shop_db.1", "task: non-zero exit (1)", "service", "shop_db", "node", node)
	}
}
