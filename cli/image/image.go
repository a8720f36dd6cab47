// Package image implements "ctl image", which lists and prunes the images in this host's
// container runtime, sends images to nodes, and changes the rules for trusted images.
//
// It owns the columns and the confirmation prompt. The daemon decides which images no
// task needs.
package image

import (
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imageref"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// Command returns "ctl image".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "image",
		Usage:       "list and remove the images of this host, load images on nodes, and choose which images are trusted",
		Subcommands: []*cli.Command{load(s), ls(s), prune(s), trust(s)},
	}
}

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Repository", Header: "REPOSITORY"}, {Field: "Tag", Header: "TAG"}, {Field: "Digest", Header: "DIGEST"},
		{Field: "Size", Header: "SIZE"}, {Field: "Pulled", Header: "PULLED"}, {Field: "Used", Header: "LAST USED"}, {Field: "Use", Header: "USE"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Repository}}", MinWidth: 12}, {Text: "{{.Tag}}"}, {Text: "{{truncate .Digest 19}}", DropOrder: 3}, {Text: "{{.Size}}"},
		{Text: "{{.Pulled}}", DropOrder: 2}, {Text: "{{.Used}}", DropOrder: 1}, {Text: "{{.Use}}"},
	},
	Quiet: "Digest",
}

func rows(s *iostreams.Streams, images []*localv1.Image) []formatter.Row {
	now := s.Now().UnixNano()
	out := make([]formatter.Row, 0, len(images))
	for _, img := range images {
		repository, tag := imageref.Repository(img.GetName())
		out = append(out, formatter.Row{
			"Repository": repository, "Tag": tag, "Digest": img.GetDigest(), "Size": formatter.Bytes(img.GetSize()),
			"Pulled": ago(img.GetPulledAt(), now), "Used": ago(img.GetUsedAt(), now), "Use": use(img),
		})
	}
	return out
}

// ago formats the time since at, or returns "" if at is unknown.
func ago(at, now int64) string {
	if at == 0 {
		return ""
	}
	return formatter.Ago(at, now)
}

// use describes how tasks use an image.
func use(img *localv1.Image) string {
	switch {
	case img.GetUse() == localv1.ImageUse_IMAGE_USE_RUNNING:
		return "running"
	case img.GetSpare():
		return "spare"
	case img.GetUse() == localv1.ImageUse_IMAGE_USE_ENDED:
		return "ended"
	}
	return "none"
}
