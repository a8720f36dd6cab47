package commands

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
)

func TestADeploymentFailsIfAServiceConvergesWithOtherSettings(t *testing.T) {
	t.Parallel()
	const stack = `
services:
  web: {image: alpine, configs: [page], secrets: [key]}
configs:
  page: {file: ./page}
secrets:
  key: {external: true}
`
	for change, want := range map[string]string{
		"service update -d --image alpine:2 s_web": "has replaced the settings of the files",
		"config rotate -d s_page <other":           "other data of config s_page",
		"secret rotate -d key <other":              "",
		"service update -d --force s_web":          "",
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl("secret create key - <first")
			var got clitest.Result
			var deploying sync.WaitGroup
			deploy := s.DeployFiles(map[string]string{"stack.yml": stack, "page": "first"})
			deploying.Go(func() { got = s.RunLine(deploy) })
			time.Sleep(time.Second)
			s.Ctl(change)
			if deploying.Wait(); (got.Code == 0) != (want == "") || !strings.Contains(got.Err, want) {
				t.Errorf("%s: want the error %q, got %v", change, want, got)
			}
		})
	}
}
