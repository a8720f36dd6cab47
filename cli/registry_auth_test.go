package cli_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestRegistryAuthRmSendsEmptyCredentials(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	if r := clitest.Run(t, s, "service", "create", "-d", "--name", "web", "r.test/app"); r.Code != 0 || s.Auth != nil {
		t.Fatalf("create: exit %d, %s, credentials %v; want none", r.Code, r.Err, s.Auth)
	}
	if r := clitest.Run(t, s, "service", "update", "-d", "--registry-auth-rm", "web"); r.Code != 0 || s.Auth == nil || proto.Size(s.Auth) > 0 {
		t.Errorf("update: exit %d, %s, credentials %v; want empty ones", r.Code, r.Err, s.Auth)
	}
	r := clitest.Run(t, s, "service", "update", "-d", "--registry-auth-rm", "--with-registry-auth", "web")
	if r.Code != iostreams.ExitUsage || !strings.Contains(r.Err, "cannot be used with --with-registry-auth") {
		t.Errorf("both flags: exit %d, %s; want a usage error", r.Code, r.Err)
	}
}
