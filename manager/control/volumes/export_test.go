package volumes

import (
	"context"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These names are for the tests in package volumes_test.
const (
	RemovalTime      = removalTime
	MaxSearchedNames = maxSearchedNames
)

var (
	MoveHint          = moveHint
	OwnVolumeWarnings = ownVolumeWarnings
	PinWarnings       = pinWarnings
	SingleVolume      = singleVolume
)

func (s *Server) NodeHasData(ctx context.Context, v *modelv1.Volume) (exists, answered bool) {
	return s.nodeHasData(ctx, v)
}
