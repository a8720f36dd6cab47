//go:build lab

package windows

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/integration/internal/wine"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// waitLimit limits the wait for the output of a command in the background.
const waitLimit = time.Minute

type desk struct {
	wine.Desk
	manager *lab.Host
}

func TestTheProgramForWindowsOperatesASwarm(t *testing.T) {
	wine.Need(t)
	fleet, err := cluster.New(t.Context(), cluster.Config{Ctl: fixture.Ctl(t), Managers: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { fleet.Close() })
	d := desk{wine.Boot(t, fleet.Lab), fleet.Members[0].Host}
	d.refuseHostCommands()
	d.importContext()
	d.deploy()
	for name, step := range map[string]func(desk){
		"logs": desk.followLogs, "exec": desk.exec, "terminal": desk.useTerminal, "cp": desk.copy, "names": desk.refuseNames,
		"page": desk.servePage, "pipe": desk.serveDocker, "keys": desk.keepKeysPrivate, "backup": desk.verifyBackup, "forward": desk.forward,
	} {
		t.Run(name, func(t *testing.T) { step(desk{wine.Desk{T: t, Host: d.Host}, d.manager}) })
	}
	d.logInAndRotate() // it changes the current context and the root
}

func (d desk) onManager(line string) string {
	d.Helper()
	r, err := d.manager.Shell(d.Context(), line)
	if err != nil || r.Code != 0 {
		d.Fatalf("%s: exit code %d, %v\n%s", line, r.Code, err, r.Stderr)
	}
	return r.Stdout
}

// start runs a line in the background until the host ends. await returns the first match of a pattern in its output.
func (d desk) start(line string) (await func(pattern string) string) {
	out, err := os.CreateTemp(d.TempDir(), "")
	d.Check(err)
	defer out.Close()
	_, err = d.Host.Spawn(d.Context(), out, "sh", "-c", wine.Prelude+line)
	d.Check(err)
	return func(pattern string) (match string) {
		d.Helper()
		d.Check(cluster.Until(d.Context(), waitLimit, func(context.Context) error {
			text, _ := os.ReadFile(out.Name())
			if match = regexp.MustCompile(pattern).FindString(string(text)); match == "" {
				return fmt.Errorf("%s has printed %q, want %s", line, text, pattern)
			}
			return nil
		}))
		return match
	}
}

func crlf(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") }

func (d desk) refuseHostCommands() {
	d.Run(0, "ctl version", "windows/amd64")
	for command, code := range map[string]int{"daemon --fips": 2, "install": 2, "uninstall": 2, "lab up": 2, "swarm init": 3, "service ls": 3} {
		d.Run(code, "ctl "+command, "needs Linux", "ctl context", "ctl machine init")
	}
}

func (d desk) importContext() {
	d.Write("anna.ctx", crlf(d.onManager("ctl user create anna --role admin -o -")))
	d.Run(0, `ctl context create prod --from 'Z:\mnt\anna.ctx' && ctl context use prod && ctl node ls`, "Leader")
	d.Run(1, "ctl swarm leave", "needs Linux", "ctl machine ssh")
	d.Run(3, "ctl --host tcp://"+d.manager.Address().String()+":1 node ls", "connection refused")
}

const stackFile = `services:
  web:
    image: alpine
    command:
      - sh
      - -c
      - |
        echo "began with $$GREETING."
        exec sleep 1d
    env_file: files\web.env
    working_dir: /tmp
    secrets: [password]
    volumes:
      - /etc/passwd:/mnt/passwd:ro
      - data:/data
volumes:
  data:
secrets:
  password:
    file: ./files/password
`

func (d desk) deploy() {
	d.Write("shop/stack.yml", crlf(stackFile))
	d.Write("shop/files/web.env", crlf("GREETING=grüezi\n"))
	d.Write("shop/files/password", "hunter2")
	d.Write("shop/.env/pyvenv.cfg", "")
	d.Write("shop/relative.yml", strings.Replace(stackFile, "/etc/passwd", "./files", 1))
	d.Run(1, `ctl stack deploy -c 'shop\relative.yml' shop`, `shop\relative.yml`, "is a path of Windows")
	d.Run(0, `ctl stack deploy --detach=false -c 'shop\stack.yml' shop && ctl service ls`, "1/1")
	d.Run(0, "ctl service create -q --name flags --workdir /tmp --mount type=bind,src=/etc,dst=/mnt --secret shop_password alpine sleep 1d")
}

func (d desk) followLogs() {
	await := d.start("ctl service logs --follow shop_web")
	await(`began with grüezi\.\n`)
	d.onManager("ctl exec shop_web sh -c 'echo later >/proc/1/fd/1'")
	await("later")
}

func (d desk) exec() {
	d.Run(7, `ctl exec shop_web sh -c 'cat /run/secrets/password /mnt/passwd; exit 7'`, "hunter2root:")
	d.Run(0, "head -c 1000000 /dev/urandom >random && ctl exec -i shop_web cat <random | cmp - random")
}

// useTerminal types into Wine's console, which is on a terminal of script. The console replaces spaces by movements of the cursor.
func (d desk) useTerminal() {
	d.Write("terminal.sh", `stty rows 30 cols 100
ctl exec -it shop_web sh -c 'stty raw; echo size=$(stty size | tr " " x); echo keys=$(head -c 3 | xxd -p); exit 5'
echo code=$?`)
	await := d.start("mkfifo keys && script -qc 'sh terminal.sh' /dev/null <>keys")
	await("size=30x100")
	d.Run(0, `printf 'a\032b' >keys`)
	await("keys=611a62")
	await("code=5")
}

func (d desk) copy() {
	d.Write("site/css/ä.css", "one\r\ntwo\n")
	d.Run(0, `ctl cp 'Z:\mnt\site' shop_web:/data && ctl cp 'site\.' shop_web:/data`)
	d.Run(0, `ctl exec shop_web sh -c 'ln -s /etc /data/site/link && stat -c %a:%u /data/css/ä.css'`, "755:0")
	for range 2 {
		d.Run(0, `mkdir -p back && ctl cp shop_web:/data/site 'back\' && diff -r site back/site`, `link "site/link" is not copied`)
		d.Run(0, `ctl cp shop_web:/data/css/ä.css 'Z:\mnt\one.css' && cmp one.css site/css/ä.css`)
	}
	d.Run(1, "ctl cp shop_web:/data/site/link .", "--follow-link")
}

func (d desk) forward() {
	d.onManager(`ctl service create -q --name files --health-tcp 8080 --health-start-interval 100ms --update-monitor 100ms alpine sh -c 'seq 500000 >/tmp/n; exec httpd -f -p 8080 -h /tmp'`)
	await := d.start("ctl port-forward files 18080:8080 8081")
	await("127.0.0.1:8081 -> files:8081")
	d.Run(0, "seq 500000 >numbers && curl -sS --noproxy '*' 127.0.0.1:18080/n | cmp - numbers")
	d.Run(1, "ctl port-forward files 18080:8080", "use another local port")
	d.Run(1, "bash -c 'cat </dev/tcp/127.0.0.1/8081'", "reset by peer")
	await("no connection to port 8081")
}

// refuseNames copies files whose names are plain on Linux, and lead elsewhere on Windows.
func (d desk) refuseNames() {
	for i, name := range []string{`..\beside`, `..\..\above`, `Z:\mnt\target\absolute`, "file:stream", ".. ", "NUL"} {
		d.onManager(fmt.Sprintf(`ctl exec shop_web sh -c 'mkdir $0 && touch "$0/$1"' /tmp/%d '%s'`, i, name))
		d.Run(1, fmt.Sprintf("mkdir -p target/in && ctl cp shop_web:/tmp/%d target/in", i), "does not allow the name")
	}
	if got := d.Run(0, "find target -type f"); got != "" {
		d.Errorf("the copies have written %s", got)
	}
}

func (d desk) servePage() {
	link := d.start("ctl ui --no-browser")(`http://\S+`)
	origin, _, _ := strings.Cut(link, "/login")
	const curl = "curl -sS --noproxy '*' "
	d.Run(0, curl+"-i "+origin, "401")
	d.Run(0, curl+"-fL -c cookies '"+link+"'", "shop_web")
}

func (d desk) serveDocker() {
	pipe := `'\\.\pipe\` + d.start("ctl context serve")(`skep-S[-\d]+`) + "'"
	d.Run(1, "ctl context serve", "another process listens")
	d.wantPrivate(pipe)
	request := func(line, body string) string {
		d.Write("request", crlf(fmt.Sprintf("%s HTTP/1.0\nContent-Type: application/json\nContent-Length: %d\n\n%s", line, len(body), body)))
		return "probe pipe " + pipe + " <request"
	}
	d.Run(0, request("GET /services", ""), "200 OK", "shop_web")

	// A silent program ends with its client.
	created := d.Run(0, request("POST /containers/shop_web.1/exec", `{"AttachStdout":true,"Cmd":["sh","-c","echo began; exec sleep 777"]}`), `"Id"`)
	id := regexp.MustCompile(`"Id":"(\w+)"`).FindStringSubmatch(created)[1]
	d.start("echo $$ >client; exec " + request("POST /exec/"+id+"/start", "{}"))("began")
	d.Run(0, "ctl top shop_web", "sleep 777")
	d.start(`kill -KILL $(cat client); while ctl top shop_web | grep -q 'sleep 777'; do :; done; echo ended`)("ended")
}

// wantPrivate checks the access list of a file or pipe. Wine adds the system itself to that of a file.
func (d desk) wantPrivate(name string) {
	d.Helper()
	if got := d.Run(0, "probe access "+name); !regexp.MustCompile(`^D:P?(\(A;;\w+;;;(ME|SY)\))+$`).MatchString(got) {
		d.Errorf("%s has the access list %s, want only this user", name, got)
	}
}

func (d desk) keepKeysPrivate() {
	d.Run(0, "ctl cp shop_web:/etc/passwd public && probe access public", ";WD)") // everyone can read other files
	d.Run(0, "ctl context export prod prod.ctx && ctl user create vic -o vic.ctx")
	d.Run(1, "ctl context export prod prod.ctx", "exists")
	for _, name := range []string{"prod.ctx", "vic.ctx", `'C:\users\root\AppData\Roaming\skep\contexts\prod.json'`} {
		d.wantPrivate(name)
	}
	d.Run(0, "ctl context create look --from vic.ctx && ctl context ls && ctl context rm look", "viewer")
}

func (d desk) verifyBackup() {
	const phrase = "correct horse battery staple"
	d.Write("phrase", phrase+"\r\n")
	d.Write("backup.txt", d.onManager("umask 077; echo "+phrase+" >/run/phrase && ctl swarm backup --passphrase-file /run/phrase - | base64"))
	d.Run(0, "base64 -d backup.txt >backup && ctl swarm backup verify --passphrase-file phrase backup")
}
