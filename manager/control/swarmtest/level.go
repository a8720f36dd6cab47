package swarmtest

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protodelim"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// ReopenBelowFloor replaces the state by a copy at a former feature level. Such a swarm still answers reads.
func (w *World) ReopenBelowFloor(level uint32) {
	w.Helper()
	var current, former bytes.Buffer
	if err := w.Snapshot().Encode(&current); err != nil {
		w.Fatal(err)
	}
	for current.Len() > 0 {
		record := &logv1.Record{}
		if err := protodelim.UnmarshalFrom(&current, record); err != nil {
			w.Fatal(err)
		}
		if c := record.GetCluster(); c != nil {
			c.FeatureLevel = level
		}
		if _, err := protodelim.MarshalTo(&former, record); err != nil {
			w.Fatal(err)
		}
	}
	if err := w.Store.Restore(&former); err != nil {
		w.Fatal(err)
	}
}
