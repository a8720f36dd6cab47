package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// transactions measures writes to a replica's store, by one writer and by many.
func transactions(ctx context.Context, env *environment) error {
	for _, writers := range []int{1, clients} {
		before, err := env.group.used()
		if err != nil {
			return err
		}
		a, err := env.group.replicas[0].ask(ctx, command{Writers: writers, For: env.pace.ask})
		if err != nil {
			return err
		}
		after, err := env.group.used()
		if err != nil {
			return err
		}
		of := map[int]string{1: ", 1 writer", clients: fmt.Sprintf(", %d writers", clients)}[writers]
		often, long := rate, cpu
		if writers == 1 {
			often, long = plain, plain // limited by the disk
		}
		env.record("transactions"+of, perSecond, often, float64(a.Count)/a.Took.Seconds())
		env.record("p50"+of, "ms", long, micros(a.P50)/1000)
		env.record("p99"+of, "ms", long, micros(a.P99)/1000)
		if writers > 1 {
			env.record("CPU a transaction"+of, "µs", cpu, float64((after-before).Microseconds())/float64(a.Count))
		}
	}
	return nil
}

// handleCommands executes the orders from standard input. When that ends, it stops the replica.
func (c replicaConfig) handleCommands(ctx context.Context, stop func(), r *consensus.Runner, db *store.DB) {
	defer stop()
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var com command
		if err := in.Decode(&com); err != nil {
			return
		}
		a, err := com.do(ctx, c.Founder, r, db)
		if err != nil {
			a.Err = err.Error()
		}
		if err := out.Encode(a); err != nil {
			return
		}
	}
}

func (c command) do(ctx context.Context, founder bool, r *consensus.Runner, db *store.DB) (answer, error) {
	if founder {
		if err := eventually(ctx, "the first replica to lead", func(context.Context) (bool, error) { return r.Status().LeaderReady, nil }); err != nil {
			return answer{}, err
		}
	}
	switch {
	case c.Add != 0:
		return answer{}, c.add(ctx, r)
	case c.Writers > 0:
		return c.write(ctx, db)
	}
	return answer{}, nil
}

// add makes another replica a voter once it has caught up.
func (c command) add(ctx context.Context, r *consensus.Runner) error {
	ctx, stop := context.WithTimeout(ctx, waitTimeout)
	defer stop()
	if err := r.ChangeMembership(ctx, consensus.Change{Kind: consensus.AddLearner, RaftID: c.Add, Address: c.Address}, nil); err != nil {
		return err
	}
	var last error
	err := eventually(ctx, "a learner to catch up", func(ctx context.Context) (bool, error) {
		last = r.ChangeMembership(ctx, consensus.Change{Kind: consensus.Promote, RaftID: c.Add}, nil)
		return last == nil, nil
	})
	if err != nil {
		return errors.Join(err, last)
	}
	return nil
}

// write runs writers without pauses. Each writes a label of 1 KiB to its own node, so
// that no writes conflict.
func (c command) write(ctx context.Context, db *store.DB) (answer, error) {
	nodes := make([]id.ID, c.Writers)
	for w := range nodes {
		nodes[w] = id.New()
		if _, err := db.Update(ctx, nil, func(tx *store.Tx) error {
			return tx.PutNode(&modelv1.Node{Id: nodes[w].Bytes(), Spec: &modelv1.NodeSpec{}})
		}); err != nil {
			return answer{}, err
		}
	}
	waits := make([][]time.Duration, c.Writers)
	n, took, err := during(ctx, c.Writers, c.For, func(ctx context.Context, w, i int) error {
		began := time.Now()
		_, err := db.Update(ctx, nil, label(nodes[w], i))
		waits[w] = append(waits[w], time.Since(began))
		return err
	})
	if err != nil {
		return answer{}, err
	}
	all := slices.Concat(waits...)
	slices.Sort(all)
	return answer{Count: n, Took: took, P50: all[len(all)/2], P99: all[len(all)*99/100]}, nil
}

// kibibyte returns a value of 1 KiB that differs with i.
func kibibyte(i int) string { return fmt.Sprintf("%08d", i) + strings.Repeat("x", 1024-8) }

// label returns a transaction that sets the only label of a node.
func label(node id.ID, i int) func(*store.Tx) error {
	return func(tx *store.Tx) error {
		n := proto.CloneOf(tx.Node(node))
		n.Spec.Labels = map[string]string{"bench": kibibyte(i)}
		return tx.PutNode(n)
	}
}
