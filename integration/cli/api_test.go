package cli

import (
	"context"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/integration/internal/freeport"
	"github.com/skep-project/skep/integration/internal/rundir"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestTheExampleClientWorksOverTheSocketAndWithMTLS(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	const source = "../../examples/client"
	if _, err := os.ReadDir(source); err != nil { // so Go reuses no result after a change of these files
		t.Fatal(err)
	}
	client := filepath.Join(t.TempDir(), "client")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", client, source).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", source, err, out)
	}
	run, err := os.MkdirTemp("", "skep") // short, because a socket's path is limited to 108 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := rundir.Remove(t.Context(), run); err != nil {
			t.Error(err)
		}
	})
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/api",
		RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			address, err := freeport.Address("127.0.0.1")
			env.Vars = append(env.Vars, "ADDR="+address, "RUN="+run, "CLIENT="+client)
			return err
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"ready": ready, "guide": writeGuide,
			"requests": func(ts *testscript.TestScript, _ bool, _ []string) { checkRequests(t.Context(), ts) },
		},
	})
}

// checkRequests checks what docs/reference/api.md says about ids, retries and versions, with the service web at $CTL_HOST.
func checkRequests(ctx context.Context, ts *testscript.TestScript) {
	conn, err := grpc.NewClient(ts.Getenv("CTL_HOST"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	ts.Check(err)
	defer conn.Close()
	api := controlv1.NewControlClient(conn)
	resp, err := api.GetService(ctx, &controlv1.GetServiceRequest{Ref: "web"})
	ts.Check(err)
	web := resp.GetService().GetService()
	ref := fmt.Sprintf("%025s", new(big.Int).SetBytes(web.GetId()).Text(36))
	for _, step := range []struct {
		name, id, label string
		want            codes.Code
	}{
		{"no id", "", "a", codes.InvalidArgument},
		{"a change", "1111111111111111", "a", codes.OK},
		{"its retry", "1111111111111111", "a", codes.OK},
		{"its id with other content", "1111111111111111", "b", codes.InvalidArgument},
		{"an old version", "2222222222222222", "b", codes.Aborted},
	} {
		web.Spec.Labels = map[string]string{"step": step.label}
		_, err := api.UpdateService(ctx, &controlv1.UpdateServiceRequest{
			RequestId: []byte(step.id), Ref: ref, Version: web.GetMeta().GetVersion(), Spec: web.GetSpec(),
		})
		if status.Code(err) != step.want {
			ts.Fatalf("%s: got %v, want %v", step.name, err, step.want)
		}
	}
}
