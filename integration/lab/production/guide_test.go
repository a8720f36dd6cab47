//go:build lab

package production

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/csidriver"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/integration/internal/patroni"
	"github.com/skep-project/skep/internal/testenv"
)

const (
	guides = "../../../docs/how-to/"
	page   = guides + "production.md"

	// The runbooks continue the guide.
	nodeDownPage     = guides + "node-down.md"
	allHostsLostPage = guides + "all-hosts-lost.md"
	managerPage      = guides + "replace-a-manager.md"
	availabilityPage = guides + "../concepts/high-availability.md"
)

// newSwarm creates all that the guide needs. The hosts of the swarm are still off.
func newSwarm(t *testing.T, v variant, seed uint64) *swarm {
	t.Helper()
	testenv.Need(t, "curl", "openssl", "age-keygen")
	traefik, lego := testenv.Built(t, "SKEP_TRAEFIK"), testenv.Built(t, "SKEP_LEGO")
	s := &swarm{variant: v, dataPort: defaultDataPort, nodes: []string{"dev01", "dev02", "dev03"}, admin: "dev01"}
	s.Stage = fixture.NewHostsWithoutPower(t, slices.Concat(s.nodes, []string{spare, desk, lastResort, twin})...)
	s.chooseSetups(seed)
	s.Ctx, s.Patience = t.Context(), 5*time.Minute
	var err error
	s.store, err = s.Lab.StartStore(s.Ctx)
	s.check(err, s.Hosts[desk].Boot(s.Ctx))
	for _, bucket := range []string{"swarm-backups", "shop-backups"} {
		s.check(os.Mkdir(s.store.MachinePath(filepath.Dir(lab.StoreDir)+"/"+bucket), 0o700))
	}
	s.values = strings.NewReplacer(
		"192.0.2.10", s.address(),
		"https://s3.example.com", strings.TrimSuffix(strings.TrimPrefix(s.store.S3, "s3:"), "/backups"),
		"acme-v02.api.letsencrypt.org/directory", s.Hosts[desk].Address().String()+":14000/dir",
		"systemd-creds", "sh /etc/skep/creds",
		"23 4 * * *", fixture.DistantSchedule(), "@hourly", "'"+fixture.DistantSchedule()+"'")
	s.prepareDesk()
	acmeRoot := s.startPebble()
	s.PushExample(source, "example/shop")
	s.pushLoopbackVersion()
	if v == replicated {
		s.check(patroni.PushImages(s.Ctx, s.Lab, testenv.Built(t, "SKEP_PATRONI")))
	} else {
		s.check(s.Lab.PushImages(s.Ctx, "postgres"))
	}
	s.check(s.Lab.PushProgram(s.Ctx, "/bin/true", "", "example/shop:bad"),
		s.Lab.PushProgram(s.Ctx, traefik, "", "library/traefik:v3"), s.Lab.PushProgram(s.Ctx, lego, acmeRoot, "goacme/lego:v4.9.1"))
	return s
}

// pushLoopbackVersion builds the application with the mistake that it listens only on loopback.
func (s *swarm) pushLoopbackVersion() {
	program, err := os.ReadFile(source + "/main.go")
	dir := s.TempDir()
	s.check(err, os.WriteFile(dir+"/main.go", bytes.Replace(program, []byte(`":8080"`), []byte(`"127.0.0.1:8080"`), 1), 0o600))
	s.PushExample(dir, "example/loopback")
}

// address returns the floating address.
func (s *swarm) address() string { return s.Lab.SpareAddresses(0)[0].String() }

// withoutTPM stands in for systemd-creds. Its last two arguments are the input and the output.
const withoutTPM = `case $1 in encrypt) cat >"$5" ;; decrypt) cat "$3" ;; esac`

// prepareDesk gives the desk its programs, and the example with the values of the lab.
func (s *swarm) prepareDesk() {
	dir := s.Hosts[desk].MachinePath(folder)
	s.check(os.CopyFS(dir, os.DirFS(source)), filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(path, []byte(s.values.Replace(string(text))), 0)
	}), os.WriteFile(dir+"/swarm-s3.env", []byte(lab.S3Login), 0o600), os.WriteFile(dir+"/shop-s3.env", []byte(lab.S3Login), 0o600),
		os.WriteFile(dir+"/etc/skep/creds", []byte(withoutTPM), 0o600))
	for _, variable := range []string{"SKEP_PEBBLE", "SKEP_PROMETHEUS", "SKEP_PROMTOOL"} {
		s.on(desk, "mkdir -p /tmp/bin; ln -s "+s.Share(desk, testenv.Built(s, variable))+" /tmp/bin")
	}
}

// startPebble starts the ACME server, which validates each order at the floating address. It returns the certificate of its API.
func (s *swarm) startPebble() string {
	return s.on(desk, `cd /tmp; echo `+s.address()+` shop.example.com >>/etc/hosts
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1,IP:`+s.Hosts[desk].Address().String()+` -keyout pebble.key -out pebble.crt 2>/dev/null
echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "certificate": "pebble.crt", "privateKey": "pebble.key", "httpPort": 80}}' >pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 PEBBLE_WFE_NONCEREJECT=0 setsid pebble -config pebble.json >pebble.log 2>&1 </dev/null &
curl -fs --noproxy 127.0.0.1 --retry 60 --retry-delay 1 --retry-connrefused --cacert pebble.crt -o root.crt https://127.0.0.1:15000/roots/0
cat pebble.crt`)
}

// code returns the block of the guide after words. See [guide.Code] for the changes.
func (s *swarm) code(words string, changes ...string) string {
	s.Helper()
	return s.codeIn(page, words, changes...)
}

// codeIn is code for the page at path.
func (s *swarm) codeIn(path, words string, changes ...string) string {
	s.Helper()
	code, err := guide.Code(path, words, changes...)
	s.check(err)
	return s.values.Replace(code)
}

// typed runs a block of the guide on a host, and returns the last line of its output.
func (s *swarm) typed(host, words string, changes ...string) string {
	s.Helper()
	return s.typedFrom(page, host, words, changes...)
}

// typedFrom is typed for the page at path.
func (s *swarm) typedFrom(path, host, words string, changes ...string) string {
	s.Helper()
	out := s.on(host, strings.ReplaceAll(s.codeIn(path, words, changes...), " && ", "; ")) // "set -e" ignores a failure before &&
	return out[strings.LastIndex(out, "\n")+1:]
}

func (s *swarm) followGuide() {
	s.typed(desk, "## Create the keys")
	s.install(s.admin)
	token := s.typed(s.admin, "create the swarm", s.advertise(s.admin, "swarm init"), "PUBLIC_KEY="+s.on(desk, "age-keygen -y ~/swarm.key"))
	for _, host := range s.nodes[1:] {
		s.join(host, token)
	}
	s.typed(s.admin, "## Serve HTTPS")
	s.typed(s.admin, "## Deploy as a team")
	s.copyTo(desk, "shop.ctx", s.Hosts[s.admin].MachinePath(folder+"/shop.ctx"))
	switch s.variant {
	case pinned:
	case clusterVolume:
		s.createClusterVolume()
	case replicated:
		s.deployReplicatedDatabase()
	}
	s.typed(desk, "and deploy there")
	if s.variant == pinned {
		s.typed(s.admin, "## Back up")
	}
	s.typed(desk, "## Get alerts")
	s.startPrometheus()
	s.checkSwarmBackup()
	s.checkFindings()
	s.checkFirewalls()
	s.on(desk, "ctl explain", "All services are running")
	s.editRoutes()
	s.do("ctl swarm unlock-key --rotate -q >/dev/null") // each manager must still unlock itself after its power cut
}

// editRoutes checks that a deployment applies an edited config, and keeps the certificate.
func (s *swarm) editRoutes() {
	const certificate = "ctl secret ls --filter name=cert --format '{{.Version}}'"
	before := s.do(certificate)
	s.on(s.admin, "echo '# edited' >>routes.yml\n"+s.code("## Serve HTTPS", "ctl issuer=#"))
	s.do("ctl exec proxy_traefik.1 cat /routes.yml", "# edited")
	if after := s.do(certificate); after != before {
		s.Errorf("the certificate has the version %s, want still %s", after, before)
	}
}

// maxCommands is how many commands the guide may need before the first update.
const maxCommands = 15

func TestTheGuideNeedsFewCommandsBeforeTheFirstUpdate(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	setup, _, _ := strings.Cut(strings.ReplaceAll(string(text), "\\\n", ""), "## Deploy a new version")
	lines := 0
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(setup, -1) {
		lines += strings.Count(block[1], "\n")
	}
	if lines == 0 || lines > maxCommands {
		t.Errorf("the guide has %d command lines before the first update, want 1 to %d", lines, maxCommands)
	}
}

func TestTheExampleSealsTheUnlockKeyAsTheTestedRecipeDoes(t *testing.T) {
	for file, words := range map[string]string{"/etc/skep/save-unlock-key": "### With a TPM", "/etc/default/skep": tpmFlag} {
		text, err := os.ReadFile(source + file)
		recipe, recipeErr := guide.Code(autolockPage, words)
		if err := errors.Join(err, recipeErr); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(recipe, string(text)) && !strings.Contains(string(text), strings.TrimSpace(recipe)) {
			t.Errorf("%s: got %q, want the recipe %q", file, text, recipe)
		}
	}
}

// The sizes of the two disks of a host.
const diskBytes, logDiskBytes = 6 << 30, 512 << 20

// install boots an empty host, and gives it the folder and the settings.
func (s *swarm) install(host string) {
	h := s.Hosts[host]
	s.check(h.CreateDisk(diskBytes), h.CreateLogDisk(logDiskBytes))
	s.boot(host)
	s.check(os.CopyFS(h.MachinePath(folder), os.DirFS(s.Hosts[desk].MachinePath(folder))))
	s.typed(host, "## Form the swarm", " && systemctl restart skep=")
	s.startDaemon(host)
}

func (s *swarm) join(host, token string) {
	s.install(host)
	s.typed(host, "with the printed token", "TOKEN="+token, "dev01:="+s.admin+":")
}

func (s *swarm) createClusterVolume() {
	_, err := s.Lab.StartStorage(s.Ctx)
	s.check(err)
	driver, err := guide.Code(guides+"cluster-volumes.md", "## Start the driver", "csi.hetzner.cloud="+csidriver.Name, "$IMAGE="+lab.DriverImage)
	s.check(err)
	s.on(s.admin, "echo token >hcloud-token\n"+driver+s.code("## Let the database fail over"))
	path := s.Hosts[desk].MachinePath(folder + "/shop.yml")
	stack, err := os.ReadFile(path)
	stack = regexp.MustCompile(`(?m)^    volumes:.*\n`).ReplaceAllLiteral(stack, []byte(s.code("replace the line `volumes:`")))
	stack = regexp.MustCompile(`(?m)^  data:\n.*\n`).ReplaceAllLiteral(stack, []byte(s.code("Replace the volume `data`")))
	s.check(err, os.WriteFile(path, stack, 0))
}

// checkFindings checks that the table of the guide has exactly the findings of the swarm.
func (s *swarm) checkFindings() {
	text, err := os.ReadFile(page)
	s.check(err)
	var findings []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z-]+[:\\w]*)` \\|").FindAllStringSubmatch(string(text), -1) {
		switch aboutDatabase := row[1] == "node-loss:shop_db"; {
		case aboutDatabase && s.variant == clusterVolume:
			findings = append(findings, "csi-drivers")
		case aboutDatabase && s.variant == replicated:
			findings = append(findings, "node-loss", "volume-backups:pg_etcd-1", "volume-backups:pg_etcd-2", "volume-backups:pg_etcd-3")
		default:
			findings = append(findings, row[1])
		}
	}
	var names []string
	accept := "ctl swarm check"
	for _, finding := range findings {
		name, _, _ := strings.Cut(finding, ":")
		names, accept = append(names, name+" ("), accept+" --skip "+finding
	}
	s.MustExit(s.admin, s.code("## Check the swarm"), 1, names...)
	s.prints(recoveryLimit, accept+" --format '{{len .Findings}} findings'", "0 findings") // nodes may still pull spare images
}

// checkSwarmBackup checks that the bucket gets a backup with the application, which the key on the desk opens.
func (s *swarm) checkSwarmBackup() {
	s.on(s.admin, "ctl swarm update --backup-every 2h --backup-login-file swarm-s3.env") // in place of an hour's wait
	s.prints(recoveryLimit, "ctl swarm check --format '{{range .Passed}}<{{.}}>{{end}}'", "<backup>")
	s.downloadSwarmBackup()
}

// downloadSwarmBackup puts the newest backup of the swarm into the folder of the desk.
func (s *swarm) downloadSwarmBackup() {
	s.on(desk, "rm -f swarm.backup\n"+s.codeIn(allHostsLostPage, "### Download the backup"), s.databaseService(), "proxy_renew")
}

// copyTo copies a file of the machine into the folder of a host.
func (s *swarm) copyTo(host, name, path string) {
	s.Helper()
	data, err := os.ReadFile(path)
	s.check(err, os.WriteFile(s.Hosts[host].MachinePath(folder+"/"+name), data, 0o600))
}
