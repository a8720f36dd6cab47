//go:build lab

package stacks

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-project/skep/cli/stack/composefile"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/textfile"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// on is the directory of the stack files on m1.
const on = "/tmp/stacks"

// prepare copies a stack file and the files beside it to m1, and creates everything else that the stack needs.
func (s *stack) prepare(path string) {
	s.Helper()
	path, err := filepath.Abs(path)
	if err != nil {
		s.Fatal(err)
	}
	dir := filepath.Dir(path)
	s.copyFiles(dir)
	file, err := composefile.Read(composefile.Options{Paths: []string{path}, ReadText: textfile.Read})
	if err != nil {
		s.Fatal(err)
	}
	project, err := file.Project(s.Ctx)
	if err != nil {
		s.Fatal(err)
	}
	need := func(path string) string { // a file that the stack file names
		to := strings.Replace(path, dir, on, 1)
		s.create("m1", to, fmt.Sprintf("mkdir -p '%s' && echo A=%s >'%s'", filepath.Dir(to), filepath.Base(path), to))
		return filepath.Base(path)
	}
	s.deploy = fmt.Sprintf("ctl stack deploy --ignore driver -c %s/%s %s", on, filepath.Base(path), s.name)
	objects := stackspec.Translate(project, stackspec.Options{
		Stack: s.name, Ignore: []string{"driver"}, LookupEnv: file.LookupEnv,
		ReadEnvFile: func(path string, _ bool) ([]string, error) { need(path); return nil, nil },
		ReadData:    func(path string) ([]byte, error) { return []byte(need(path)), nil },
	})
	s.createExternal(objects)
	for _, svc := range objects.Services {
		s.prepareHosts(svc.Template)
	}
}

// create runs a command that creates a path on a host, unless the path exists. The hosts have most directories of this
// machine, so the test removes at its end what the command created.
func (s *stack) create(host, path, command string) {
	s.Helper()
	const topmost = `top='%[1]s'; until [ -e "$(dirname "$top")" ]; do top=$(dirname "$top"); done`
	top := strings.TrimSpace(s.Must(host, fmt.Sprintf("test -e '%[1]s' || { "+topmost+"; %[2]s && echo \"$top\"; }", path, command)))
	if top != "" {
		s.Cleanup(func() { s.Must(host, fmt.Sprintf("rm -r --one-file-system '%s'", top)) })
	}
}

// copyFiles copies the files of a directory to m1.
func (s *stack) copyFiles(dir string) {
	s.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		s.Fatal(err)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		data, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			s.Fatal(err)
		}
		line := fmt.Sprintf("mkdir -p %[1]s && echo %[2]s | base64 -d >%[1]s/%[3]s", on, base64.StdEncoding.EncodeToString(data), e.Name())
		if r, err := s.Hosts["m1"].Shell(s.Ctx, line); err != nil || r.Code != 0 {
			s.Fatalf("copy %s: %v %s", e.Name(), err, r.Stderr)
		}
	}
}

func (s *stack) createExternal(objects *stackspec.Stack) {
	s.Helper()
	for _, n := range objects.Networks {
		if name := n.Spec.GetName(); n.External && name != "host" && name != "isolated" {
			s.Must("m1", fmt.Sprintf("ctl network inspect %[1]s >/dev/null 2>&1 || ctl network create %[1]s", name))
		}
	}
	for _, f := range objects.Files {
		if f.External {
			kind := strings.ToLower(strings.TrimPrefix(f.Kind.String(), "FILE_KIND_"))
			s.Must("m1", fmt.Sprintf("ctl %[1]s inspect %[2]s >/dev/null 2>&1 || echo x | ctl %[1]s create %[2]s -", kind, f.Spec.GetName()))
		}
	}
}

// prepareHosts gives the hosts the labels and directories that a service needs, and notes its volumes.
func (s *stack) prepareHosts(t *modelv1.TaskTemplate) {
	s.Helper()
	for _, c := range t.GetPlacement().GetConstraints() {
		key, value, found := strings.Cut(strings.ReplaceAll(c, " ", ""), "==")
		if label, isLabel := strings.CutPrefix(key, "node.labels."); found && isLabel {
			for _, host := range hosts {
				s.Must("m1", fmt.Sprintf("ctl node update --label-add %s=%s %s", label, value, host))
			}
		}
	}
	for _, m := range t.GetContainer().GetMounts() {
		path := m.GetSource()
		if m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME {
			s.volumes, path = append(s.volumes, m.GetSource()), m.GetVolumeOptions()["device"]
		}
		if !strings.HasPrefix(path, "/") {
			continue
		}
		for _, host := range hosts {
			s.create(host, path, fmt.Sprintf("mkdir -p '%s'", path))
		}
	}
}
