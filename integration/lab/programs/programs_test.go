//go:build lab

package programs

import (
	"crypto/x509"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// A swarm is a manager, m1, and two workers, w1 and w2, each with a disk of its own.
type swarm struct {
	*fixture.Stage
	images map[string]chan error // by name, see pushImages
	roots  *x509.CertPool        // the certificates of the web server
}

func newSwarm(t *testing.T) *swarm {
	t.Helper()
	s := &swarm{fixture.NewHostsWithoutPower(t, "m1", "w1", "w2"), map[string]chan error{}, x509.NewCertPool()}
	s.pushImages("nginx", "postgres", "redis")
	if err := errors.Join(s.Hosts["w1"].CreateDisk(2<<30), s.Hosts["w2"].CreateDisk(2<<30)); err != nil {
		t.Fatal(err)
	}
	s.Boot()
	s.Must("m1", "ctl swarm init")
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	for _, name := range []string{"w1", "w2"} {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377")
	}
	return s
}

// pushImages adds images to the registry, one after the other, while the test continues: the first time,
// this takes as long as a test. The test must call awaitImage for each one.
func (s *swarm) pushImages(names ...string) {
	for _, name := range names {
		s.images[name] = make(chan error, 1)
	}
	var pushing sync.WaitGroup
	pushing.Go(func() {
		for _, name := range names {
			s.images[name] <- s.Lab.PushImages(s.Ctx, name)
		}
	})
	s.Cleanup(pushing.Wait)
}

// awaitImage returns when the registry has an image.
func (s *swarm) awaitImage(name string) {
	s.Helper()
	if err := <-s.images[name]; err != nil {
		s.Fatal(err)
	}
}

func TestPrograms(t *testing.T) {
	testenv.Long(t) // CI runs nginx and PostgreSQL in the examples
	s := newSwarm(t)
	for _, tt := range []struct {
		name string
		run  func(*swarm)
	}{
		{"a web server is updated without a failed request", updateWebServer},
		{"a web server gets a new certificate, or keeps the former one", rotateCertificate},
		{"a database keeps every confirmed row when its host loses power", powerFailure},
		{"a database keeps every row with a user namespace, on another host, and back", privateDatabase},
		{"a database and its client get a new password", changePassword},
		{"a database is restored from a backup", restoreBackup},
		{"a pull shows its progress, and the keys of redis outlive their task", keepCache},
	} {
		run := func(t *testing.T) {
			tt.run(&swarm{&fixture.Stage{T: t, Ctx: s.Ctx, Lab: s.Lab, Hosts: s.Hosts}, s.images, s.roots})
		}
		if !t.Run(tt.name, run) {
			s.Run("m1", "ctl service ps --no-trunc $(ctl service ls -q); for s in $(ctl service ls -q); do ctl service logs -n 20 $s; done")
			s.LogRouterCounters()
			break // the next test needs the services of this one
		}
	}
}
