package nodefault

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// The faults of a node as a manager or as the witness.
const (
	PromotionFailed   Code = "promotion_failed"
	StateDiffers      Code = "state_differs"
	JoiningManagers   Code = "joining_managers"
	UnlockKeyNotSaved Code = "unlock_key_not_saved"
)

var managerRows = []*Row{
	{
		Code: PromotionFailed, Severity: Warning, Name: "promotion failed",
		Meaning: "The node was promoted, but cannot start its manager.",
		applies: promotionFailed,
		describe: func(in Input) Details {
			return Details{
				Text:     "it cannot become a manager: " + in.Node.GetDescription().GetPromotionFault(),
				Evidence: []string{"the node keeps trying; the command withdraws the promotion"}, Command: "ctl node demote " + in.Ref,
			}
		},
	},
	{
		Code: StateDiffers, Severity: Warning, Name: "state differs",
		Meaning: "The manager's copy of the state differed from the leader's. The manager is loading the leader's copy.",
		applies: func(in Input) bool { return in.Manager.GetStateDiffersSince() != 0 },
		describe: func(in Input) Details {
			return inInspect(in, "its copy of the state differed from the leader's, and it is loading that one", since(in.Manager.GetStateDiffersSince()))
		},
	},
	{
		Code: UnlockKeyNotSaved, Severity: Warning, Name: "unlock key not saved",
		// After a restart, this fault is the reason why the node is down.
		whileDown: true,
		Meaning:   "The unlock command [does not print the current unlock key](../how-to/autolock.md#if-the-key-is-not-saved), so the manager stays locked after a restart.",
		applies:   func(in Input) bool { return UnlockKeyFault(in.Node) != "" },
		describe: func(in Input) Details {
			return inDaemonLog("it stays locked after a restart, because it has not saved the unlock key: " + UnlockKeyFault(in.Node))
		},
	},
	{
		Code: JoiningManagers, Severity: Info, Name: "joining the managers",
		Meaning: "The node is becoming a manager or the witness.",
		applies: func(in Input) bool {
			if m := in.Manager; m != nil {
				return !m.GetVoter() && !m.GetWitness()
			}
			return (isPromoted(in) || in.Node.GetSpec().GetWitness()) && !promotionFailed(in)
		},
		describe: func(in Input) Details {
			if in.Manager != nil {
				return inInspect(in, "it is not a full manager yet: it is still receiving the state")
			}
			text := "it has not joined as the witness yet"
			if isPromoted(in) {
				text = "it has not joined the managers yet"
			}
			return Details{Text: text, Command: "ctl info", OnHost: true}
		},
	},
}

// isPromoted reports whether the node should be a manager, and is not a member of the raft group yet.
func isPromoted(in Input) bool {
	return in.Manager == nil && in.Node.GetSpec().GetRole() == modelv1.Role_ROLE_MANAGER
}

func promotionFailed(in Input) bool {
	return isPromoted(in) && in.Node.GetDescription().GetPromotionFault() != ""
}

// UnlockKeyFault returns why the unlock command of n does not print the current key, or "".
func UnlockKeyFault(n *modelv1.Node) string { return n.GetDescription().GetUnlockKeySave().GetFault() }

// HasSaveCommand reports whether the daemon of n has a command that saves the unlock key. A daemon without one reports only
// faults, which have no number.
func HasSaveCommand(n *modelv1.Node) bool {
	save := n.GetDescription().GetUnlockKeySave()
	return save != nil && (save.GetNumber() != 0 || save.GetFault() == "")
}

// UnsavedUnlockKey reports whether the daemon of n has a command that saves the unlock key, and has not saved the key with the
// number. fault is empty if the daemon has no result for that key yet. A node that is down counts only with a fault.
func UnsavedUnlockKey(n *modelv1.Node, number uint64) (fault string, unsaved bool) {
	save := n.GetDescription().GetUnlockKeySave()
	switch {
	case !HasSaveCommand(n):
		return "", false
	case isDown(Input{Node: n}) || save.GetNumber() == number:
		return save.GetFault(), save.GetFault() != ""
	}
	return "", true
}
