//go:build lab

package examples

import (
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"

	"github.com/skep-project/skep/manager/login/logintest"
)

// checks has the test of each folder with a stack.
var checks = map[string]func(*example){"proxy": checkProxy, "database": checkDatabase, "pipeline": checkPipeline, "distroless": checkDistroless}

func checkProxy(e *example) {
	e.follow(e.read("README.md"))
	e.checkHardened("edge_proxy.1", "edge_app.1")

	// The application gets the address of the client, whatever the client claims.
	e.Must("m1", e.inFolder("curl -sSi --cacert tls.crt --connect-to ::w1: -H 'X-Forwarded-For: other' https://m1/"),
		"Strict-Transport-Security", fmt.Sprintf("Hello, %s\n", e.Hosts["m1"].Address()))

	// Only the proxy reaches the outside, for which the registry of the lab stands.
	outside := fmt.Sprintf(" nc -w 1 %s 5000 -e true", e.Lab.Gateway())
	e.Must("m1", "ctl exec edge_proxy.1"+outside)
	e.MustExit("m1", "ctl exec edge_app.1"+outside, 1)

	// The application refuses the same proxy with the identity of another service.
	e.Must("m1", "ctl service create -d --name other --userns private --identity --network edge_front --network edge_back --publish 444:8443 "+
		"--config source=edge_proxy,target=/etc/nginx/nginx.conf --secret source=edge_tls,target=tls --user 101 "+
		"--constraint node.role==worker nginx:alpine")
	e.Until("m1", e.inFolder("curl -sS -m 2 --cacert tls.crt https://m1:444/"), "403 Forbidden")
}

func checkDatabase(e *example) {
	e.follow(e.read("README.md"))
	e.checkHardened("orders_db.1", "orders_app.1")
	e.MustExit("m1", "ctl exec orders_app.1 psql -c 'DELETE FROM orders'", 1, "permission denied")
	e.MustExit("m1", "ctl exec orders_app.1 psql -c 'SELECT 1' sslmode=disable", 2, "no pg_hba.conf entry")

	// The data outlives the container, and a second run of the job.
	old := strings.TrimSpace(e.Must("m1", "ctl service ps -q orders_db"))
	e.Must("m1", "ctl service update -d --force orders_db")
	e.Until("m1", "ctl service ps --format '{{.ID}} {{.CurrentState}}' orders_db | grep -v "+old, "Running")
	const query = "ctl exec orders_app.1 psql -Atc 'SELECT item FROM orders'"
	e.Until("m1", query, "honey\n")
	e.Must("m1", "ctl service update --force orders_setup && "+query, "honey\n")
}

// The files with the certificate of the stand-in for GitHub, for the runner, and with its keys, for the manager.
const issuerCA, issuerKeys = onHost + "/issuer.pem", onHost + "/keys.json"

func startIssuer(e *example) *logintest.Issuer {
	l, err := net.Listen("tcp", net.JoinHostPort(e.Lab.Gateway().String(), "0"))
	if err != nil {
		e.Fatal(err)
	}
	issuer, stop := logintest.Start(l)
	e.Cleanup(stop)
	if err := errors.Join(
		os.WriteFile(e.Hosts["w1"].MachinePath(issuerCA), issuer.TrustPEM(), 0o644),
		os.WriteFile(e.Hosts["m1"].MachinePath(issuerKeys), issuer.Keys(), 0o644),
	); err != nil {
		e.Fatal(err)
	}
	return issuer
}

// find returns what the group of a pattern matches in text.
func (e *example) find(pattern, text string) string {
	e.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		e.Fatalf("no %s in %q", pattern, text)
	}
	return m[1]
}

func checkPipeline(e *example) {
	issuer, workflow := startIssuer(e), e.read("deploy.yml")
	setup, afterRun, _ := strings.Cut(e.read("README.md"), "## After the first run")
	setup = strings.Replace(setup, e.find(`issuer add (github \S+)`, setup), "--keys "+issuerKeys+" github "+issuer.URL, 1)
	address := e.find(`ctl login (\S+)`, e.follow(setup))
	image, script := e.find(`IMAGE: (\S+)`, workflow), e.find(`(?s)run: \|\n(.+)`, workflow)

	// The runner is w1. The socket of a worker deploys nothing, so the job depends on its login.
	job := func(image, script string) string {
		return e.inFolder(fmt.Sprintf("export CI=true XDG_CONFIG_HOME=$(mktemp -d) IMAGE=%s SKEP_ADDRESS=%s SSL_CERT_FILE=%s "+
			"ACTIONS_ID_TOKEN_REQUEST_URL='%s/runner?api-version=2.0' ACTIONS_ID_TOKEN_REQUEST_TOKEN=%s\n%s",
			image, address, issuerCA, issuer.URL, logintest.RunnerSecret, script))
	}
	claims := logintest.Holders["github"].With(logintest.Claims{"environment": e.find(`environment: (\S+)`, workflow)})
	for _, claim := range []string{"repository_id", "ref", "environment"} {
		issuer.SetHolder(claims.With(logintest.Claims{claim: "other"}))
		e.MustExit("w1", job(image, script), 1, "no rule of issuer github allows")
	}

	issuer.SetHolder(claims)
	if r := e.runSlow("w1", job(image, script)); r.Code != 0 {
		e.Fatalf("the job: exit code %d, want 0", r.Code)
	}
	e.follow(afterRun)
	e.checkHardened("shop_web.1")
	e.MustExit("w1", job(image, script+"ctl service update --replicas 11 --mount-add type=bind,source=/srv,target=/srv shop_web"), 1,
		"--allow bind=/srv", "--limit-tasks")

	const running = "ctl service ps -q --filter desired-state=running shop_web"
	before := e.Must("m1", running)
	e.MustExit("w1", job("alpine:3", script), 1, "rolled back") // its program ends at once
	if after := e.Must("m1", running); after != before {
		e.Errorf("after a failed release: got the tasks %q, want %q", after, before)
	}
	e.follow(afterRun)
	checkEditedConfig(e, job(image, script))
	if users := e.Must("m1", "ctl user ls --format '{{.Name}}'"); strings.TrimPrefix(users, "pay-ci\n") != "" { // of another example
		e.Errorf("got the logins %q after the jobs, want none", users)
	}
}

// checkEditedConfig runs the job of the pipeline for commits that edit web.conf.
func checkEditedConfig(e *example, job string) {
	const (
		page    = "curl -sS http://m1:30080/"
		running = "ctl service ps -q --filter desired-state=running shop_web"
	)
	commit := func(edit string, wantCode int, wantText string) {
		e.Helper()
		e.Must("w1", e.inFolder("sed -i '"+edit+"' web.conf"))
		if r := e.runSlow("w1", job); r.Code != wantCode || !strings.Contains(r.Stdout+r.Stderr, wantText) {
			e.Fatalf("the job after %s: got the exit code %d, want %d and %q", edit, r.Code, wantCode, wantText)
		}
		e.Must("m1", e.inFolder(page), "The shop is closed\n")
	}
	commit("s/is open/is closed/", 0, "Updating config shop_web\nUpdating service shop_web\n")

	// Neither a config that nginx refuses, nor a second run of that job, nor the reverted commit replaces a task.
	before := e.Must("m1", running)
	commit("s/listen/lissen/", 1, "rolled back")
	commit("", 1, "rolled back")
	commit("s/lissen/listen/", 0, "Updating config shop_web\n")
	if after := e.Must("m1", running); after != before {
		e.Errorf("after a broken config and its revert: got the tasks %q, want %q", after, before)
	}

	// Only the canary gets a config before the promotion. A rollback returns to the old one.
	const configs = "for slot in 1 2; do ctl exec shop_web.$slot grep -o 'shop is [a-z]*' /etc/nginx/nginx.conf; done | sort | xargs"
	e.Must("w1", e.inFolder(`sed -i 's/^    deploy:/    x-skep: {canary: 1}\n&/' stack.yml; sed -i 's/is closed/is new/' web.conf`))
	if r := e.runSlow("w1", job); r.Code != 0 {
		e.Fatalf("the job with a canary: exit code %d, want 0", r.Code)
	}
	e.Must("m1", configs, "shop is closed shop is new\n")
	e.Must("m1", "ctl service promote shop_web && "+configs, "shop is new shop is new\n")
	e.Must("m1", "ctl service rollback shop_web && "+configs, "shop is closed shop is closed\n")
}
