package wire

// OverQuota reports that a change lowers the quota of an account or user mailbox so far that no new mail fits.
type OverQuota struct {
	QuotaBytes int64  `json:"quota_bytes" doc:"the new effective quota"`
	UsedBytes  int64  `json:"used_bytes"`
	Defers     bool   `json:"defers,omitempty" doc:"new mail is deferred instead of rejected"`
	NotSaved   bool   `json:"not_saved,omitempty" doc:"nothing was changed, because the request has unless_over_quota"`
	Warning    string `json:"warning" doc:"the same as a sentence, which is also among the response's warnings"`
}

// Text returns the warning, or "" if o is nil.
func (o *OverQuota) Text() string {
	if o == nil {
		return ""
	}
	return o.Warning
}

// PreventedSave reports whether the change was left unsaved. o may be nil.
func (o *OverQuota) PreventedSave() bool { return o != nil && o.NotSaved }

// QuotaOutcome returns the word for what happens to new mail for a full account: "deferred" or "rejected".
func QuotaOutcome(defers bool) string {
	if defers {
		return "deferred"
	}
	return "rejected"
}
