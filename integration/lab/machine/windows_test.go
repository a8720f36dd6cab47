//go:build lab

package machine

import (
	"testing"

	"github.com/skep-project/skep/integration/internal/wine"
)

func TestTheProgramForWindowsCreatesASwarm(t *testing.T) {
	wine.Need(t)
	s := newStage(t, "", "a", "b")
	d := wine.Boot(t, s.Lab)
	d.Write("key", string(s.read(s.dir+"/key")))
	d.Write("one-file", string(s.read(s.dir+"/ctl")))
	const ssh = ` --ssh 'Z:\mnt\probe.exe ssh Z:\mnt\key' `
	const release = `--program 'Z:\mnt\one-file' --unsigned `
	a, b := "root@"+s.Hosts["a"].Address().String(), "root@"+s.Hosts["b"].Address().String()
	d.Run(0, "ctl machine init"+ssh+release+a)
	d.Run(0, "ctl machine add"+ssh+release+b)
	d.Run(0, "ctl node ls | grep -c Ready", "2")
	d.Run(4, "ctl machine ssh"+ssh+"b 'uname; exit 4'", "Linux")
}
