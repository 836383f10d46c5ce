package wire

import (
	"strings"
	"testing"
)

func TestWarningsOfOlderNodesGetADetail(t *testing.T) {
	for text, want := range map[string]WarningDetail{
		LowSpaceWarning + "1GiB free":        {Cause: WarningLowSpace, Reason: "1GiB free"},
		RestartWarning + "no key":            {Cause: WarningKeyMissing, Reason: "no key"},
		ClockSkewWarning + "1h ahead":        {Cause: WarningClockSkew},
		ReencryptionWarning + "disk full":    {Cause: WarningReencryption},
		OldMembers + "24: n3; upgrade it":    {Cause: WarningOldMembers, Reason: OldMembers + "24: n3", Advice: "upgrade it"},
		"n2 is degraded: slow: 3s":           {Cause: WarningDegraded, Node: "n2", Reason: "slow: 3s"},
		NoSTARTTLS + "; set smtpd.tls_cert":  {Cause: WarningNoSTARTTLS},
		"smtpd.tls_ecdsa_cert: it is unused": {Cause: WarningCertECDSA},
		"acme: the first is being ordered":   {Cause: WarningCertOther},
		"no domains are configured":          {Cause: WarningOther},

		"check the disk; this node repairs itself from its peers": {Cause: WarningSelfRepair},
	} {
		if got := JoinWarnings([]string{text}, nil, nil)[0].WarningDetail; got != want {
			t.Errorf("%q: got %+v, want %+v", text, got, want)
		}
	}
}

func TestOnlyTheReasonsOfOlderNodesShowAFullDisk(t *testing.T) {
	m := ClusterMember{Reasons: []string{NoSpace + ": 1MiB free"}}
	if !m.IsDiskFull() {
		t.Error("the reason of an older node is ignored")
	}
	if m.DiskFull = new(false); m.IsDiskFull() {
		t.Error("the reason overrides the field")
	}
}

func FuzzWarningText(f *testing.F) {
	f.Add("n2 is degraded: slow")
	f.Add(OldMembers + "24; upgrade")
	f.Fuzz(func(t *testing.T, text string) {
		if d := legacyWarningDetail(text); d.Cause == "" || !strings.Contains(text, d.Reason) {
			t.Errorf("got %+v", d)
		}
		for _, w := range JoinWarnings([]string{text}, nil, []WarningDetail{{Cause: WarningOther}}) {
			if w.Cause != WarningOther {
				t.Errorf("the text has changed the cause to %s", w.Cause)
			}
		}
	})
}

func TestOnlyOlderRecordsAreReadByTheirText(t *testing.T) {
	backup := KnownBackup{Problem: "the repository cannot be read (timeout)"}
	audit := AuditRecord{Object: "3 messages of sender=x"}
	object := DamagedObject{Reason: "the object is missing"}
	if backup.ProblemCause() != BackupUnreadable || audit.MessageSelection() != "sender=x" || object.Damage() != "missing" {
		t.Errorf("older records: %q, %q, %q", backup.ProblemCause(), audit.MessageSelection(), object.Damage())
	}
	backup.Cause, audit.Selection, object.Cause = BackupDamaged, new(""), "corrupt"
	if backup.ProblemCause() != BackupDamaged || audit.MessageSelection() != "" || object.Damage() != "corrupt" {
		t.Errorf("newer records: %q, %q, %q", backup.ProblemCause(), audit.MessageSelection(), object.Damage())
	}
}
