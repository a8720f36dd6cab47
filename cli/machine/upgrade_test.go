package machine

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/release"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) upgrade(src *source, refs ...string) error {
	defer src.close()
	return (&upgrade{job: w.job, source: src}).upgrade(w.ctx, refs)
}

func (w *world) goBack(refs ...string) error {
	return (&upgrade{job: w.job, source: w.own(v2), back: true}).upgrade(w.ctx, refs)
}

func (w *world) stop(name string) {
	h := w.hosts[name]
	h.broken = h.program
	h.start()
}

func TestAnUpgradeCopiesFirstAndEndsWithTheLeaderAndTheWorkers(t *testing.T) {
	inWorld(t, "m1 m2 m3 w1", func(w *world) {
		w.parallel = 1
		w.must(w.upgrade(w.own(v2)))
		w.wantEvents("m2 copy, m3 copy, m1 copy, w1 copy, m2 install, m3 install, m1 install, w1 install, m2 unstage, m3 unstage, m1 unstage, w1 unstage")
		w.events = nil
		w.must(w.upgrade(w.own(v2)))
		w.wantEvents("")
		w.must(w.goBack())
		w.wantEvents("w1 back, m2 back, m3 back, m1 back", "back")
		wantError(t, w.goBack(), "has no previous version")
	})
}

func TestTheLeaderIsLastAlsoAfterAnElection(t *testing.T) {
	inWorld(t, "m1 m2 m3", func(w *world) {
		w.after["m2 install"] = func() error { w.nodes[0].Manager.Leader, w.nodes[2].Manager.Leader = false, true; return nil }
		w.must(w.upgrade(w.own(v2)))
		w.wantEvents("m2 install, m1 install, m3 install", "install")
	})
}

func TestAVersionThatDoesNotStartStopsTheUpgradeWithTheWayBack(t *testing.T) {
	inWorld(t, "m1 m2 m3 w1", func(w *world) {
		w.hosts["m3"].broken = v2
		wantError(t, w.upgrade(w.own(v2)), "m3: install: the daemon does not start", `"ctl machine upgrade --previous m2 m3"`)
		w.must(w.goBack()) // without names, only the upgraded hosts go back
		w.wantEvents("m2 install, m3 install, m3 back, m2 back", "install", "back")
		for name, h := range w.hosts {
			if h.program != v1 || h.staged != "" {
				t.Errorf("%s has %q and the copy %q", name, h.program, h.staged)
			}
		}
	})
}

func TestAHostThatKeptItsProgramIsNotOnTheWayBack(t *testing.T) {
	inWorld(t, "m1 m2 m3", func(w *world) {
		w.after["m3 install"] = func() error { w.hosts["m3"].program = v1; return errConnection }
		wantError(t, w.upgrade(w.own(v2)), `"ctl machine upgrade --previous m2"`)
	})
}

func TestTheNextHostWaitsForTheNodeAndItsTasks(t *testing.T) {
	inWorld(t, "m1 m2 m3", func(w *world) {
		web, status := w.addService("web", "m2"), w.nodes[1].Node.Status
		w.addService("crashing", "m2").Running = 1
		w.after["m2 install"] = func() error {
			web.Running, status.Session = 1, status.Session-1
			w.later(10*time.Second, "session", func() { status.Session++ })
			w.later(20*time.Second, "task", func() { web.Running = 2 })
			return nil
		}
		w.after["m3 install"] = func() error {
			w.hosts["m3"].state = locked
			w.later(10*time.Second, "unlock", func() { w.hosts["m3"].state = active })
			return nil
		}
		w.must(w.upgrade(w.own(v2)))
		w.wantEvents("m2 install, session, task, m3 install, unlock, m1 install", "install", "session", "task", "unlock")
		for _, want := range []string{"m2: wait for the node: the new daemon has not", "m2: wait for the tasks: service web has 1 of 2 tasks", "ctl swarm unlock"} {
			if strings.Count(w.err.String(), want) != 1 {
				t.Errorf("want %q once in:\n%s", want, w.err.String())
			}
		}
	})
}

func TestTasksThatDoNotReturnStopTheUpgrade(t *testing.T) {
	inWorld(t, "m1 m2 m3", func(w *world) {
		web := w.addService("web", "m2")
		w.after["m2 install"] = func() error { web.Running = 1; return nil }
		wantError(t, w.upgrade(w.own(v2)), "m2: wait for the tasks: gave up after 1m0s: service web has 1 of 2 tasks", "--previous m2")
		w.wantEvents("m2 install", "install")
	})
}

func TestAnUpgradeIsRefusedBeforeAnyInstallation(t *testing.T) {
	for want, run := range map[string]func(w *world) error{
		"would lose its quorum without m2; unreachable: m3": func(w *world) error { w.stop("m3"); return w.upgrade(w.own(v2), "m2") },
		"m2 has v0.3.0, which is newer than v0.2.0":         func(w *world) error { w.hosts["m2"].program = v3; return w.upgrade(w.own(v2)) },
		"the worker w1 would have a newer version":          func(w *world) error { return w.upgrade(w.own(v2), "w1") },
		"node m2 has no address for ssh":                    func(w *world) error { w.nodes[1].Node.Spec.Labels = nil; return w.upgrade(w.own(v2)) },
		"label skep.ssh: want [USER@]HOST[:PORT]": func(w *world) error {
			w.nodes[1].Node.Spec.Labels[addressLabel] = "-oProxyCommand=x"
			return w.upgrade(w.own(v2))
		},
		`root@w1:22 is the host "w1", which does not have this node`: func(w *world) error {
			w.nodes[1].Node.Spec.Labels[addressLabel] = "root@w1:22"
			return w.upgrade(w.own(v2))
		},
		"w1: copy: it broke; no host was changed": func(w *world) error { w.failAt("w1 copy"); return w.upgrade(w.own(v2)) },
		`it has the version "v0.3.0", want v0.2.0`: func(w *world) error {
			w.after["w1 copy"] = func() error { w.hosts["w1"].staged = v3; return nil }
			return w.upgrade(w.own(v2))
		},
		"supports the feature level 3, and the swarm is at level 4": func(w *world) error {
			w.level, w.hosts["m2"].previous = 4, v1
			return w.goBack("m2")
		},
		"m2 has the package, which keeps no previous version": func(w *world) error { w.hosts["m2"].format = release.Deb; return w.goBack("m2") },
	} {
		inWorld(t, "m1 m2 m3 w1", func(w *world) {
			wantError(t, run(w), want)
			w.wantEvents("", "install", "back")
		})
	}
}

func TestAManagerWaitsWhileItsRestartWouldCostTheQuorum(t *testing.T) {
	inWorld(t, "m1 m2 m3", func(w *world) {
		w.after["m2 install"] = func() error {
			w.nodes[0].Manager.Reachability = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
			w.later(30*time.Second, "return", func() { w.hosts["m1"].start() })
			return nil
		}
		w.must(w.upgrade(w.own(v2), "m2", "m3"))
		w.wantEvents("m2 install, return, m3 install", "install", "return")
	})
}

func TestTheOnlyManagerUpgradesItselfWithoutSSH(t *testing.T) {
	inWorld(t, "m1", func(w *world) {
		w.local, w.nodes[0].Node.Spec.Labels = true, nil
		w.must(w.upgrade(w.own(v2)))
		if m1 := w.hosts["m1"]; m1.program != v2 || m1.reachedAt != (address{}) || !strings.Contains(w.err.String(), "fewer than three managers") {
			t.Errorf("got %+v and the messages:\n%s", *m1, w.err.String())
		}
	})
}

func TestWorkersThatAreAwayOrHaveNoAddressAreSkipped(t *testing.T) {
	inWorld(t, "m1 w1 w2 w3", func(w *world) {
		w.stop("w1")
		w.nodes[2].Node.Spec.Labels = nil
		err := w.upgrade(w.own(v2))
		if wantError(t, err, "skipped: node w1 is Unknown", "skipped: node w2 has no address"); iostreams.Code(err) != iostreams.ExitPartial {
			t.Errorf("got the exit code %d", iostreams.Code(err))
		}
		w.wantEvents("m1 install, w3 install", "install")
	})
}

func TestPackagesAreUpgradedFromARelease(t *testing.T) {
	inWorld(t, "m1", func(w *world) {
		w.hosts["m1"].format = release.Deb
		w.must(w.upgrade(w.newRelease(v2)))
		wantError(t, w.upgrade(w.newRelease(v1)), "newer than")
		src := w.newRelease(v1)
		defer src.close()
		w.must((&upgrade{job: w.job, source: src, back: true}).upgrade(w.ctx, nil))
		w.wantEvents("m1 dpkg, m1 dpkg", "dpkg", "install", "back")
	})
}

func TestAManagerGetsNoPackageThatCannotReadItsLog(t *testing.T) {
	inWorld(t, "m1", func(w *world) {
		w.hosts["m1"].format = release.Deb
		w.must(w.upgrade(w.newRelease(v2)))
		w.level = 4
		src := w.newRelease(v1)
		defer src.close()
		wantError(t, (&upgrade{job: w.job, source: src, back: true}).upgrade(w.ctx, nil), "supports the feature level 3, and the swarm is at level 4", "no host was changed")
		w.wantEvents("m1 dpkg", "dpkg")
	})
}

func TestAnAliasIsUsedOnlyIfItLeadsToTheStoredHost(t *testing.T) {
	for alias, want := range map[string]string{"alias-w1": "root@alias-w1:22", "alias-m1": "root@w1:22", "-x": "root@w1:22"} {
		inWorld(t, "m1 w1", func(w *world) {
			w.nodes[1].Node.Spec.Labels[aliasLabel] = alias
			w.must(w.restart(w.ctx, []string{"anna@w1"}, false))
			if got := w.hosts["w1"].reachedAt.String(); got != want {
				t.Errorf("%s: ssh has got %s, want %s", alias, got, want)
			}
		})
	}
}

func TestARebootEndsWithTheNextBoot(t *testing.T) {
	inWorld(t, "m1 m2 m3 w1", func(w *world) {
		w.local = true
		w.must(w.restart(w.ctx, []string{"w1", "m2", "w1"}, true))
		wantError(t, w.restart(w.ctx, []string{"m1"}, true), "would end with its reboot")
		w.wantEvents("m2 reboot, m2 booted, w1 reboot, w1 booted")
	})
}

func TestANodeLeavesWhenItsTasksRunElsewhere(t *testing.T) {
	inWorld(t, "m1 m2 w1", func(w *world) {
		web := w.addService("web", "w1")
		w.after["w1 drain"] = func() error {
			w.later(10*time.Second, "task ends", func() { w.tasks[0].Task.Status.State, web.Running = modelv1.TaskState_TASK_STATE_SHUTDOWN, 1 })
			w.later(20*time.Second, "task starts", func() { web.Running = 2 })
			return nil
		}
		w.must(w.remove(w.ctx, []string{"m2", "w1"}, false))
		w.wantEvents("m2 pause, w1 drain, task ends, task starts, w1 leave, w1 uninstall, RemoveNode, m2 demote, m2 drain, m2 leave, m2 uninstall, RemoveNode")
	})
}

func TestRemovalGoesOnAfterAnErrorInAnyStep(t *testing.T) {
	for _, event := range []string{"m2 demote", "m2 drain", "m2 purge"} {
		inWorld(t, "m1 m2", func(w *world) {
			w.failAt(event)
			wantError(t, w.remove(w.ctx, []string{"m2"}, true), "it broke", "repeat the command")
			w.must(w.remove(w.ctx, []string{"m2"}, true))
			w.wantEvents("m2 leave, m2 purge, RemoveNode", "leave", "purge", "RemoveNode")
		})
	}
}

func TestAnUnfinishedRemovalNamesTheNodesThatAreLeftAndTheWholeWayBack(t *testing.T) {
	const activeM2, activeM3 = "ctl node update --availability active m2", "ctl node update --availability active m3"
	for event, want := range map[string]string{
		"w1 drain": `for w1 m2 m3; to go back: "ctl node update --availability pause w1; ` + activeM2 + "; " + activeM3 + `"`,
		"m2 drain": `for m2 m3; to go back: "ctl node promote m2; ` + activeM2 + "; " + activeM3 + `"`,
		"m3 drain": `for m3; to go back: "ctl node promote --witness m3; ` + activeM3 + `"`,
		"m2 purge": `for m2 m3; m2 has left the swarm, and can then return with "ctl machine add"; to go back: "` + activeM3 + `"`,
	} {
		inWorld(t, "m1 m2 m3 w1", func(w *world) {
			w.nodes[2].Manager.Witness, w.nodes[3].Node.Spec.Availability = true, modelv1.Availability_AVAILABILITY_PAUSE
			w.failAt(event)
			wantError(t, w.remove(w.ctx, []string{"m2", "m3", "w1"}, true), "to go on, repeat the command "+want)
		})
	}
}

func TestNodesThatTheSwarmNeedsAreNotRemoved(t *testing.T) {
	for want, run := range map[string]func(w *world) error{
		"no manager left":                      func(w *world) error { return w.remove(w.ctx, []string{"m1", "m2"}, false) },
		"calls the manager of m1":              func(w *world) error { w.local = true; return w.remove(w.ctx, []string{"m1"}, false) },
		"has the data of pinned volumes: db":   func(w *world) error { w.pinned = []string{"db"}; return w.remove(w.ctx, []string{"w1"}, false) },
		"its daemon does not run":              func(w *world) error { w.stop("w1"); return w.remove(w.ctx, []string{"w1"}, false) },
		`"ctl node rm" removes a node whose h`: func(w *world) error { delete(w.hosts, "w1"); return w.remove(w.ctx, []string{"w1"}, false) },
	} {
		inWorld(t, "m1 m2 w1", func(w *world) {
			wantError(t, run(w), want)
			w.wantEvents("")
		})
	}
}

func TestAVolumeThatMovesToANodeDuringItsDrainIsNotPurged(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		w.after["w1 drain"] = func() error { w.pinned = []string{"db"}; return nil }
		wantError(t, w.remove(w.ctx, []string{"w1"}, true), "has the data of pinned volumes: db")
		w.wantEvents("", "leave", "purge", "RemoveNode")
	})
}

func TestANodeWithTheDataOfAReplicaIsNotRemoved(t *testing.T) {
	inWorld(t, "m1 w1 w2", func(w *world) {
		mount := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "uploads"}
		w.copies = map[string]bool{"uploads": false}
		w.addService("web", "w2").Template = &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{mount}}}
		wantError(t, w.remove(w.ctx, []string{"w1"}, false), "w1 has the data of replicas of service web")
		w.wantEvents("")
		mount.VolumeOptions = map[string]string{"pin": "false"}
		w.must(w.remove(w.ctx, []string{"w1"}, false))
	})
}

func TestTheCopyOfAPinnedVolumeIsNotPurged(t *testing.T) {
	inWorld(t, "m1 w1 w2", func(w *world) {
		w.copies = map[string]bool{"db": true, "unpinned": false}
		wantError(t, w.remove(w.ctx, []string{"w1"}, true), "only data: db")
		w.wantEvents("")
		w.must(w.remove(w.ctx, []string{"w1"}, false))
		w.copies["db"] = false
		w.must(w.remove(w.ctx, []string{"w2"}, true))
	})
}

func TestAMemberWhoseVolumesAreUnknownIsNotPurged(t *testing.T) {
	inWorld(t, "m1 w1 w2", func(w *world) {
		w.silent = true
		wantError(t, w.remove(w.ctx, []string{"w1"}, true), "w1 does not answer its managers")
		w.wantEvents("")
		w.must(w.remove(w.ctx, []string{"w1"}, false))
		w.hosts["w2"].state = inactive // an earlier command was interrupted after this step
		w.must(w.remove(w.ctx, []string{"w2"}, true))
	})
}

func TestPrintShowsTheCommandsAndRunsNone(t *testing.T) {
	inWorld(t, "m1 m2 w1 b", func(w *world) {
		w.print, w.nodes[2].Node.Description.Hostname = true, "w1\nrm x"
		w.must(w.add(worker, w.own(v1), "b"))
		w.must(w.newFounding().init(w.ctx))
		w.must(w.upgrade(&source{name: "https://anna:hunter2@mirror.example/skep", trustArgs: []string{"--key", "my key"}}))
		w.must(w.restart(w.ctx, []string{"m2"}, true))
		w.must(w.remove(w.ctx, []string{"m2"}, true))
		rest := w.out.String()
		for _, want := range []string{
			"# on b, beside a copy of the one file\n./ctl install\n# on a manager\n",
			"ctl swarm token create --quiet --role worker --ttl 10m0s --label skep.ssh=root@b:22 --label zone=a\n", "ctl swarm join --token-file - -- 192.0.2.1:2377\n",
			"ctl swarm init\nctl node update --label-add skep.ssh=root@b:22 self\nctl user create --role admin", "ctl context use b\n",
			"# on m2, ", "sh install.sh --from https://mirror.example/skep --key 'my key'\n", "# on m1, ", "# on " + idOf(w.nodes[2]),
			"# on m2\nsystemctl reboot\n", "ctl node demote ", "ctl swarm leave\nctl uninstall --purge\n", "ctl node rm ",
		} {
			var found bool
			if _, rest, found = strings.Cut(rest, want); !found {
				t.Fatalf("%q is missing or out of order in:\n%s", want, w.out.String())
			}
		}
		if w.wantEvents(""); len(w.lines) > 0 {
			t.Errorf("hosts have run %q", w.lines)
		}
	})
}
