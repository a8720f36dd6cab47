package store

import (
	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// This file has every condition of apply and Encode on a feature level up to [featurelevel.Floor]. Each one is true in a swarm
// that accepts changes. They stay because a log can begin at any earlier level, and its entries must give the same state as
// when they were written. Never change the level of a condition.

// A levelCondition reports whether a behaviour applies at the feature level of a cluster.
type levelCondition func(*modelv1.Cluster) bool

// since returns the condition that is true from a feature level on.
func since(level uint32) levelCondition {
	return func(c *modelv1.Cluster) bool { return featurelevel.OfCluster(c) >= level }
}

// The conditions on what apply stores or refuses, and on the format of snapshots.
var (
	keepsRecentResults   = since(2) // the result of a request stays for minAnsweredAge, also beyond maxAnswered
	refusesTakenSlots    = since(2) // a plan cannot create a task in a slot that has another one
	recordsFormerLeases  = since(2) // the cluster records leases from longer settings or an earlier history
	dropsDuplicateKeys   = since(2) // a node cannot report the WireGuard key of another node
	writesSecondFormat   = since(2) // snapshots have secondSnapshotFormat
	recordsRuns          = since(4) // tasks have RanAt and HostLost
	storesClusterVolumes = since(5) // apply accepts a cluster volume
)

// The conditions on how apply finds volumes after a restore, or on a host that has joined again.
var (
	recordsHistoryStart     = since(2) // the cluster records where a new history began
	readsFirstVolumeList    = since(2) // a new node takes over the volumes that it lists, if their node is gone
	findsNewerPins          = since(3) // other data with the name of a pinned volume counts as a candidate
	findsDataOnNewNodes     = since(5) // such data also counts on a node that has never listed its volumes
	correctsReplacedVolumes = since(5) // a pin follows its node to the data that now has the name
)

// The conditions on the changes of the cluster that an audit record names. The text is a part of the trail's hash chain.
var (
	auditsFeatureLevel      = since(2)
	auditsEncryption        = since(2)
	auditsDefaultNetwork    = since(2)
	auditsContainerDefaults = since(3)
	auditsBackups           = since(3)
	auditsDefaultUserns     = since(4)
	auditsRootRotation      = since(4)
	auditsSpareImages       = since(6)
)
