//go:build lab

package programs

import "fmt"

const (
	// serverName is the name of the web server in its certificates.
	serverName = "shop.example"
	// certificate creates the certificate of the web server with its key. Its subject and its file have the same name.
	certificate = `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30 -subj /CN=%[1]s ` +
		`-addext subjectAltName=DNS:` + serverName + ` -keyout - -out - 2>/dev/null | tee /tmp/%[1]s.pem`
	// site creates a config for nginx. The page is the name of the config.
	site = `echo 'server { listen 80; listen 443 ssl; ssl_certificate /run/secrets/web.pem; ssl_certificate_key /run/secrets/web.pem; return 200 %[1]s; }' | ` +
		`ctl config create %[1]s - && `
	siteFile = `,target=/etc/nginx/conf.d/default.conf `
	// web creates the web server. It gets connections once it answers, and finishes them before it stops.
	web = `ctl secret create web.pem /tmp/first.pem && ctl service create -q --name web --replicas 2 --publish 8443:443 --secret web.pem --config source=page-0` + siteFile +
		`--health-cmd 'wget -qO /dev/null http://127.0.0.1' --health-start-interval 100ms --update-monitor 500ms --rollback-monitor 500ms nginx`
)

// updates is how often updateWebServer changes the page.
const updates = 10

func updateWebServer(s *swarm) {
	for _, name := range []string{"first", "second"} {
		if !s.roots.AppendCertsFromPEM([]byte(s.Must("m1", fmt.Sprintf(certificate, name)))) {
			s.Fatal("openssl has created no certificate")
		}
	}
	s.awaitImage("nginx")
	s.Must("m1", fmt.Sprintf(site, "page-0")+web)
	clients := s.startClients()
	s.serves(clients, "first page-0")
	for i := range updates {
		next := fmt.Sprint("page-", i+1)
		s.Must("m1", fmt.Sprintf(site, next)+fmt.Sprintf(`ctl service update -q --config-rm page-%d --config-add source=%s`, i, next)+siteFile+`web`)
		s.serves(clients, "first "+next)
	}
}

// rotateCertificate replaces the certificate, and then tries to replace it by data with which nginx does
// not start.
func rotateCertificate(s *swarm) {
	want := fmt.Sprint("second page-", updates)
	clients := s.startClients()
	s.Must("m1", `ctl secret rotate -q web.pem /tmp/second.pem`)
	s.serves(clients, want)
	s.MustExit("m1", `echo broken | ctl secret rotate -q web.pem`, 1, "secret web.pem was not changed, and its services return to the former version: service web: update paused")
	s.Until("m1", `ctl service ls -f name=web --format '{{.Replicas}}'`, "2/2")
	s.Must("m1", `ctl explain web`, "task: non-zero exit (1)")
	s.serves(clients, want)
}
