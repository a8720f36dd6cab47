//go:build lab

package page

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// TestPicture makes the picture for the documentation, if SKEP_PICTURE names its file: a stack just after the loss of
// a manager. "make picture" runs it.
func TestPicture(t *testing.T) {
	file := os.Getenv("SKEP_PICTURE")
	if file == "" {
		testenv.Long(t)
		file = filepath.Join(t.TempDir(), "picture.png")
	}
	tb := openPage(t)
	for _, service := range []string{"shop_api --replicas 8", "shop_cache --replicas 3", "shop_proxy --replicas 2 --publish 80:80", "shop_agent --mode global"} {
		tb.run(tb.host, asAnna+"ctl service create -q --update-monitor 1s --label com.docker.stack.namespace=shop --network shop --name "+service+" alpine sleep 1d")
	}
	tb.cutSource()
	tb.await("facts", `20 of 21 running 1 lost`)
	tb.run(tb.host, "curl -s --noproxy '*' "+tb.origin) // without the cookie, so that the command prints a new link
	_, link := tb.nextLink()
	picture, err := base64.StdEncoding.DecodeString(tb.run(tb.host, fmt.Sprintf("cd /run && HOME=/run TMPDIR=/run chromium --headless --no-sandbox --disable-gpu "+
		"--disable-dev-shm-usage --disable-background-networking --no-proxy-server --hide-scrollbars --force-prefers-reduced-motion --force-dark-mode "+
		"--window-size=1280,860 --timeout=8000 --screenshot=page.png '%s' >&2 && base64 page.png", link)))
	tb.must(err)
	tb.must(os.WriteFile(file, picture, 0o644))
}
