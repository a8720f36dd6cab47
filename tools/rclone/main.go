// Command rclone is rclone with only its REST and S3 servers for a local directory. Tests store backups there. Debian's
// version has no S3 server.
package main

import (
	_ "github.com/rclone/rclone/backend/local"
	"github.com/rclone/rclone/cmd"
	_ "github.com/rclone/rclone/cmd/serve/restic"
	_ "github.com/rclone/rclone/cmd/serve/s3"
)

func main() { cmd.Main() }
