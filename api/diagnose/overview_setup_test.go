package diagnose

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestBackupCheck(t *testing.T) {
	now, limit := time.Now(), 48*time.Hour
	for name, tt := range map[string]struct {
		setup Setup
		age   time.Duration // 0 if there is no backup
		want  wire.Verdict
	}{
		"none":           {Setup{MaxBackupAge: limit}, 0, wire.Warn},
		"none, trial":    {Setup{MaxBackupAge: limit, Trial: true}, 0, ""},
		"recent":         {Setup{MaxBackupAge: limit}, 47 * time.Hour, wire.OK},
		"old":            {Setup{MaxBackupAge: limit, Trial: true}, 49 * time.Hour, wire.Warn},
		"old, unchecked": {Setup{}, 49 * time.Hour, ""},
	} {
		c := healthChecker{system: &systemStats{}, now: mail.At(now)}
		if tt.setup.Recovery = new(wire.Recovery); tt.age > 0 {
			tt.setup.Recovery.Restorable = &wire.KnownBackup{At: now.Add(-tt.age)}
		}
		c.checkBackup(tt.setup)
		var got wire.Verdict
		for _, f := range c.findings {
			got = f.Verdict
		}
		if got != tt.want {
			t.Errorf("%s: %+v, want %q", name, c.findings, tt.want)
		}
	}
}

func TestExpiredCertificateIsAnError(t *testing.T) {
	for cause, expired := range map[wire.WarningCause]bool{wire.WarningCertExpired: true, wire.WarningCertExpiring: false} {
		warning := wire.Warning{Text: "renew it", WarningDetail: wire.WarningDetail{Cause: cause}}
		c := healthChecker{warnings: wire.Warnings{warning}, nodesByWarning: map[string][]string{warning.Text: {"mx2"}}}
		c.reportWarnings()
		c.reportTLSPassed(Setup{Public: true})
		if len(c.findings) != 1 || (c.findings[0].Verdict == wire.Bad) != expired || strings.Contains(c.findings[0].Found, "expired on mx2") != expired {
			t.Errorf("%+v", c.findings)
		}
	}
}

func TestSlowDNSDoesNotDelayTheOverview(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		b := &backgroundCheck{run: func(ctx context.Context) []wire.Finding {
			<-ctx.Done()
			return make([]wire.Finding, runs.Add(1))
		}}
		defer b.close()
		want := func(findings int, wait time.Duration) {
			t.Helper()
			start := time.Now()
			if got := b.get(); len(got) != findings || time.Since(start) != wait {
				t.Errorf("%d findings after %s, want %d after %s", len(got), time.Since(start), findings, wait)
			}
		}
		want(0, dnsCheckWait)
		want(0, 0)
		time.Sleep(dnsCheckTimeout)
		want(1, 0)
		time.Sleep(dnsCheckInterval)
		want(1, dnsCheckWait)
		time.Sleep(dnsCheckTimeout)
		want(2, 0)
	})
}
