//go:build lab

package examples

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func checkDistroless(e *example) {
	for _, version := range []string{"1", "2"} {
		program := filepath.Join(e.TempDir(), "api")
		build := exec.CommandContext(e.Ctx, "go", "build", "-ldflags", "-s -X main.version="+version, "-o", program, source+"/distroless/main.go")
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			e.Fatalf("%v: %s", err, out)
		}
		if err := e.Lab.PushStaticProgram(e.Ctx, program, "example/api:"+version); err != nil {
			e.Fatal(err)
		}
	}
	_, rest, _ := strings.Cut(e.read("README.md"), "As an admin")
	first, rest, _ := strings.Cut(rest, "## Try")
	canary, promotion, _ := strings.Cut(rest, "## Promote")
	e.follow(first)
	e.MustExit("m1", "ctl exec pay_api.1 sh", 127)
	e.Must("m1", e.inFolder("curl -sS http://m1:30081/"), "wrong token")

	e.follow(canary)
	e.follow(canary) // a repeated deployment promotes nothing
	e.follow(promotion)
	e.Must("m1", "ctl service ps --filter desired-state=running --format '{{.Image}}' pay_api", strings.Repeat("example/api:2\n", 3))

	token := e.Must("m1", e.inFolder("cat token"))
	if got := e.Must("m1", "ctl service inspect pay_api", "/healthz"); strings.Contains(got, token) {
		e.Error("service inspect shows the value of the secret")
	}
}
