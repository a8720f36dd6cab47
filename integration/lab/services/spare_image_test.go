//go:build lab

package services

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// TestAServiceFailsOverWithoutItsRegistry cuts the power of the only host of a service after its private registry has gone.
func TestAServiceFailsOverWithoutItsRegistry(t *testing.T) {
	const (
		check = `ctl swarm check --format '{{range .Findings}}{{if eq .Name "registry-loss"}}{{range .Objects}}{{.Name}}: {{.Detail}} {{.Commands}}{{end}}{{end}}{{end}}.' || true`
		tasks = `ctl service ps app --format '{{.Node}} {{.CurrentState}}'`
	)
	workers := []string{"w1", "w2", "w3"}
	s := &swarm{fixture.NewHostsWithoutPower(t, "m1", "w1", "w2", "w3")}
	for _, name := range workers { // the disk of this machine can be too full for spare images
		if err := s.Hosts[name].CreateDisk(2 << 30); err != nil {
			t.Fatal(err)
		}
	}
	s.Boot()
	if err := s.Lab.StartPrivateRegistry(s.Ctx, "bee", "honeydew", "hive/app:1"); err != nil {
		t.Fatal(err)
	}
	for name := range s.Hosts {
		s.Must(name, `d=/etc/containerd/certs.d/registry.lab:5001; mkdir -p $d; echo 'server = "http://registry.lab:5001"' >$d/hosts.toml`)
	}
	s.Must("m1", "ctl swarm init --default-network host --dispatcher-heartbeat 1s && ctl info", "Spare Images: true")
	s.Must("m1", "ctl swarm update --spare-images off")
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	for _, name := range workers {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377")
	}
	logIn(s, "honeydew")
	s.Must("m1", `DOCKER_CONFIG=/tmp/docker ctl service create -q --name app --with-registry-auth --constraint node.role==worker --update-monitor 500ms `+
		`registry.lab:5001/hive/app:1 sleep 1d`)
	home, _, _ := strings.Cut(s.Must("m1", tasks), " ")
	s.Must("m1", check, "app: runs only on "+home+", and no other node that could run it has the image [ctl swarm update --spare-images on].")

	s.Must("m1", "ctl swarm update --spare-images on")
	s.Until("m1", `echo "findings$(`+check+`)"`, "findings.")
	var spares []string
	for name := range s.Hosts {
		if strings.Contains(s.Must(name, `ctl image ls --format '{{.Use}}'`), "spare") {
			spares = append(spares, name)
		}
	}
	if len(spares) != 1 || spares[0] == home || spares[0] == "m1" {
		t.Fatalf("%v keep a spare image, want one worker other than %s", spares, home)
	}
	s.Must(spares[0], "ctl image prune --force")
	s.MustExit(spares[0], `grep -rl honeydew /var/lib/skep /run/skep --exclude-dir=overlayfs --exclude-dir=rootfs 2>/dev/null`, 1)

	if err := s.Lab.StopPrivateRegistry(); err != nil {
		t.Fatal(err)
	}
	if err := s.Hosts[home].Kill(); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", tasks, spares[0]+" Running")
	if got := s.Must("m1", tasks); strings.Count(got, "\n") != 2 {
		t.Errorf("the tasks are\n%swant only the lost one and its replacement", got)
	}
	s.Until("m1", check, "registry registry.lab:5001 cannot be reached") // the next spare
}
