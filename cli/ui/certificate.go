package ui

import (
	"context"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/user"
	"github.com/skep-project/skep/internal/wait"
)

// certificatePause is the time between two looks at the clock. One long timer would stand still while a laptop sleeps.
const certificatePause = 20 * time.Second

// keepCertificate renews the certificate of the user until ctx ends, so that a page on a wall outlives it. Each attempt
// comes when half of the remaining life is over.
func keepCertificate(ctx context.Context, api *conn.Conn) {
	who, name := api.Context()
	if who == nil || who.Login != nil { // a renewal does not move the end of a login
		return
	}
	for awaitHalf(ctx, who.Credential.Identity.NotAfter) {
		next, err := renew(ctx, api, name)
		if err == nil {
			who = next
		} else if ctx.Err() == nil {
			api.Streams().Warn("renew the certificate of context " + name + ": " + err.Error())
		}
		if time.Now().After(who.Credential.Identity.NotAfter) {
			return // the page says that the managers refuse it
		}
	}
}

// awaitHalf waits until half of the time to end is over. It returns false if ctx ends.
func awaitHalf(ctx context.Context, end time.Time) bool {
	due := end.Add(-time.Until(end) / 2)
	for wait.Sleep(ctx, certificatePause) {
		if time.Now().After(due) {
			return true
		}
	}
	return false
}

// renew uses the stored context, which another command can have renewed.
func renew(ctx context.Context, api *conn.Conn, name string) (*contextstore.Context, error) {
	ctx, stop := context.WithTimeout(ctx, conn.AnswerTimeout)
	defer stop()
	stored, err := contextstore.Open(api.Streams().Getenv).Get(name)
	if err != nil {
		return nil, err
	}
	api.SwitchContext(stored)
	return user.Renew(ctx, api, name)
}
