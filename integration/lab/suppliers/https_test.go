//go:build lab

package suppliers

import (
	"crypto/x509"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

const shop = "https://shop.example.com/"

// startPebble starts the ACME server, and returns the root of its certificates. It validates each order at port 80 of w1.
func (s *swarm) startPebble() *x509.CertPool {
	s.do(`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=DNS:pebble -keyout pebble.key -out pebble.crt 2>/dev/null
echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "certificate": "/pebble.crt", "privateKey": "/pebble.key", "httpPort": 80}}' >pebble.json
for file in pebble.*; do ctl config create $file $file; done
ctl service create -q --name pebble --network front --publish 15000:15000 --config pebble.json --config pebble.crt --config pebble.key \
  -e PEBBLE_VA_NOSLEEP=1 -e PEBBLE_AUTHZREUSE=0 -e PEBBLE_WFE_NONCEREJECT=0 --health-tcp 15000 \
  --host shop.example.com:` + s.Hosts["w1"].Address().String() + " " + mountLibc() + mount("/tmp/bin/pebble", "/bin/pebble") + "alpine pebble -config /pebble.json")
	own, roots := x509.NewCertPool(), x509.NewCertPool()
	own.AppendCertsFromPEM([]byte(s.do("cat pebble.crt")))
	root, _, err := s.get(s.client("m1", own, false), "https://pebble:15000/roots/0")
	s.check(err)
	roots.AppendCertsFromPEM(root)
	return roots
}

// servedSerial returns the serial number of the certificate, which must be valid and the same at each replica.
func (s *swarm) servedSerial(roots *x509.CertPool) (serial string) {
	for range 30 {
		_, state, err := s.get(s.client("m1", roots, false), "http://shop.example.com/")
		if err != nil || state == nil {
			s.Fatalf("got %v, want a redirect to HTTPS", err)
		}
		got := state.PeerCertificates[0].SerialNumber.String()
		if serial != "" && got != serial {
			s.Fatalf("the replicas serve the certificates %s and %s", serial, got)
		}
		serial = got
	}
	return serial
}

func (s *swarm) wantIssued(certificates int) {
	s.Helper()
	log := s.do("ctl service logs --raw pebble 2>&1 | grep -E 'accounts in memory|Issued certificate|set VALID by'")
	for text, want := range map[string]int{"accounts in memory": 1, "Issued certificate": certificates, "set VALID by": certificates} {
		if got := strings.Count(log, text); got != want {
			s.Errorf("Pebble has logged %q %d times, want %d", text, got, want)
		}
	}
}

func TestTheGuideRenewsACertificateWithoutAFailedRequest(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, "openssl")
	s := newSwarm(t, "traefik", "lego", "pebble")
	defer s.logOnFailure("traefik", "pebble", "renew")
	s.check(s.Lab.PushImages(s.Ctx, "nginx"))
	s.do(s.code("https", "## Start the proxy", realTraefik))
	roots := s.startPebble()
	s.do(s.code("https", "## Get and renew", "acme-v02.api.letsencrypt.org/directory=pebble:14000/dir", "23 4 * * *="+fixture.DistantSchedule(),
		"goacme/lego:v4.9.1=--config pebble.crt -e LEGO_CA_CERTIFICATES=/pebble.crt "+mountLibc()+mount("/tmp/bin/lego", "/usr/bin/lego")+"alpine"))
	first := s.servedSerial(roots)
	s.runIdleJob("renew", "traefik")
	s.wantIssued(1)

	s.underLoad(shop, roots, func() {
		// The certificate is due, and a service that accepts only the first one fails the rotation.
		s.do(`sum=$(ctl exec traefik.1 sha256sum /run/secrets/cert)
ctl service create -q --name picky --init --secret cert alpine sh -c "echo '$sum' | sha256sum -c && exec sleep 1d"
ctl service update -d --env-add DAYS=9999 renew`)
		s.failJob("renew", "secret cert was not changed")
		if s.servedSerial(roots) != first {
			t.Error("a failed rotation has changed the certificate")
		}
		s.do("ctl service rm picky; ctl service update -q --env-rm DAYS --force renew")
		s.wantIssued(2)
		if s.servedSerial(roots) == first {
			t.Error("the next run has not repeated the rotation")
		}

		s.do(`ctl config inspect --pretty renew.sh | sed -n '/^domains/,$p' | sed 's/--http/& --key-type ec384/' | ctl config rotate -q renew.sh
ctl service update -q --force renew`)
		s.wantIssued(3)
	})
}
