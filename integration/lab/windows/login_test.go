//go:build lab

package windows

import (
	"strings"

	"github.com/skep-project/skep/manager/login/logintest"
)

// logInAndRotate runs the commands of a job. The managers have the keys, so no server is needed.
func (d desk) logInAndRotate() {
	issuer := logintest.New("192.0.2.1:443")
	d.Write("keys.json", string(issuer.Keys()))
	d.Run(0, "ctl issuer add --keys keys.json ci "+issuer.URL+" && ctl issuer allow --claim sub=job --role rotator ci")
	d.onManager("ctl swarm update --autolock && ctl user rm anna vic")
	shown := strings.Fields(d.onManager("ctl issuer ls --format '{{.Address}} {{.Audience}}'"))
	d.Write("token", crlf(issuer.Sign(logintest.Claims{"sub": "job", "aud": shown[1]})+"\n"))
	d.Run(0, "ctl login --name job --token-file token "+shown[0], "(rotator)")
	d.wantPrivate(`'C:\users\root\AppData\Roaming\skep\contexts\job.json'`)
	d.Run(0, "ctl swarm rotate --unlock-key-file unlock-key tokens unlock-key root", `"rotated":["tokens","unlock-key","root"]`)
	d.Run(0, "cat unlock-key", strings.TrimSpace(d.onManager("ctl swarm unlock-key -q")))
	d.wantPrivate("unlock-key")
	d.Run(0, "ctl logout", "logged out")
}
