package cli_test

import (
	"net"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

func TestPortForwardFailsAtOnceForAPortInUseOrARefusingManager(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, used, _ := strings.Cut(l.Addr().String(), ":")
	s := clitest.InRealTime(t, clitest.Config{})
	check(t, s.RunArgs("port-forward", "db", "0:80", used+":81"), 1, "", l.Addr().String(), "0:81 chooses a free one")
	check(t, s.RunArgs("port-forward", "db", "0:80"), 1, "", `"db" not found`)
	check(t, s.RunArgs("port-forward", "db"), 2, "", "want a service or task")
}
