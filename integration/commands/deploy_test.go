package commands

import (
	"strings"
	"sync"
	"testing"
	"time"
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
		inSwarm(t, current, func(s *swarm) {
			s.ctl("secret create key - <first")
			var got result
			var deploying sync.WaitGroup
			deploy := s.deployFiles(map[string]string{"stack.yml": stack, "page": "first"})
			deploying.Go(func() { got = s.run(deploy) })
			time.Sleep(time.Second)
			s.ctl(change)
			if deploying.Wait(); (got.code == 0) != (want == "") || !strings.Contains(got.err, want) {
				t.Errorf("%s: want the error %q, got %v", change, want, got)
			}
		})
	}
}
