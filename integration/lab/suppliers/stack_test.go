//go:build lab

package suppliers

import (
	"strings"
	"testing"
)

// certificateStack has a proxy, and a job that gives it the text of a config as its certificate. The job uses the secret too,
// so its own rotation changes its revision.
const certificateStack = `services:
  proxy:
    image: alpine
    init: true
    command: sleep 1d
    environment: [RELEASE]
    secrets: [cert, password]
    deploy: {replicas: 2, update_config: {monitor: 1s}}
  renew:
    image: alpine
    command: [sh, -ec, 'ctl login --token-file /run/identity/tokens/swarm $SWARM; grep -v refused /issued; ctl secret rotate --if-changed cert /issued']
    environment: [HOME=/dev/shm]
    configs: [issued]
    secrets: [cert]
    volumes: ["$CTL:/bin/ctl:ro"]
    depends_on: [proxy]
    deploy: {restart_policy: {condition: none}}
    x-skep: {schedule: "0 3 29 2 *", run-on-deploy: true, identity: {tokens: {swarm: "$AUDIENCE"}}}
secrets:
  cert: {external: true, x-skep: {supplied: true}}
  password: {external: true, x-skep: {generated: true}}
configs:
  issued: {environment: ISSUED}
`

func TestADeploymentWaitsForTheJobThatSuppliesItsSecret(t *testing.T) {
	s := newSwarm(t)
	defer s.logOnFailure("shop_proxy", "shop_renew")
	s.do(`domain=$(ctl info --format '{{.Swarm.Cluster.TrustDomain}}')
ctl issuer add --reusable services https://$domain
ctl issuer allow --claim sub=spiffe://$domain/service/shop_renew --role supplier --secret cert services
cat >shop.yml <<'END'
` + certificateStack + "END")
	s.prelude += `export CTL=$(command -v ctl) SWARM=$(ctl issuer ls --format '{{.Address}}' | head -1) AUDIENCE=skep:$(ctl info --format '{{.Swarm.Cluster.ID}}'); `
	const passwords = "ctl exec shop_proxy.1 grep -xE '[0-9a-f]{32}' /run/secrets/password"
	password := ""
	for _, step := range []struct {
		release, issued string
		code            int
		cert, runs      string
	}{
		{"1", "one", 0, "one", "1"},
		{"1", "one", 0, "one", "1"},
		{"2", "two", 0, "two", "2"}, // the deployment and the rotation both update the proxy
		{"2", "refused", 1, "two", "3"},
		{"2", "refused", 1, "two", "4"},
		{"2", "three", 0, "three", "5"},
	} {
		s.MustExit("m1", s.prelude+"RELEASE="+step.release+" ISSUED="+step.issued+" ctl stack deploy -c shop.yml shop", step.code)
		got := s.do(`for slot in 1 2; do ctl exec shop_proxy.$slot sh -c 'echo $RELEASE $(cat /run/secrets/cert)'; done
ctl service inspect --format '{{.JobStatus.JobIteration.Index}}' shop_renew`)
		if want := strings.Repeat(step.release+" "+step.cert+"\n", 2) + step.runs; got != want {
			t.Fatalf("%+v: got %q, want %q", step, got, want)
		}
		now := s.do(passwords)
		if password != "" && now != password {
			t.Errorf("%+v: the generated password has changed", step)
		}
		password = now
	}
}
