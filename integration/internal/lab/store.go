package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// StoreDir is the directory of a store's host with the repositories.
const StoreDir = StateDir + "/store/backups"

// S3Login has the credentials of a store's S3 server, as the variables of AWS.
const S3Login = "AWS_ACCESS_KEY_ID=lab\nAWS_SECRET_ACCESS_KEY=store-secret\n"

// StoreLogin has the credentials of all servers of a store, as the variables of restic.
const StoreLogin = S3Login + "RESTIC_REST_USERNAME=lab\nRESTIC_REST_PASSWORD=store-secret\n"

// A Store is a host outside the swarm with rclone's servers for backups.
type Store struct {
	*Host
	// The locations of [StoreDir] for restic.
	REST, AppendOnly, S3 string
}

const storeScript = `mkdir -p ` + StoreDir + ` && cd ` + StateDir + ` || exit
serve() { setsid ./rclone --config= serve "$@" >>rclone.log 2>&1 </dev/null & }
serve restic --addr :8000 --user lab --pass store-secret --cache-objects=false store/backups
serve restic --addr :8001 --user lab --pass store-secret --cache-objects=false --append-only store/backups
serve s3 --addr :9000 --auth-key lab,store-secret store
until [ "$(ss -Hlt | wc -l)" = 3 ]; do sleep 0.1; done`

// StartStore creates the host "store", and returns when its servers listen. SKEP_RCLONE is the path of their program.
func (l *Lab) StartStore(ctx context.Context) (*Store, error) {
	program, err := os.ReadFile(os.Getenv("SKEP_RCLONE"))
	if err != nil {
		return nil, fmt.Errorf("lab: read SKEP_RCLONE, which make sets: %w", err)
	}
	h, err := l.Host("store")
	if err != nil {
		return nil, err
	}
	if err := errors.Join(h.Boot(ctx), os.WriteFile(filepath.Join(h.stateDir(), "rclone"), program, 0o755)); err != nil {
		return nil, err
	}
	if r, err := h.Shell(ctx, storeScript); err != nil || r.Code != 0 {
		return nil, errors.Join(err, errors.New("lab: start the store: "+r.Stderr))
	}
	at := "http://" + h.Address().String()
	return &Store{h, "rest:" + at + ":8000", "rest:" + at + ":8001", "s3:" + at + ":9000/backups"}, nil
}
