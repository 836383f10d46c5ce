package dnswatch

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
)

const foreignMX = "10 mx.other.example."

func TestChangeReminderAndFixedNoticesAreSentOnce(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen", "piet")
		fx.publish("jansen.example MX", foreignMX)
		fx.wantNotices(25 * time.Minute)
		fx.wantState("jansen", findings.StateUnconfirmed)
		fx.wantNotices(10*time.Minute, "jansen.example change")
		fx.wantState("jansen", findings.StateFaulty)
		fx.wantNotices(6 * scanInterval)
		fx.wantNotices(2*scanInterval, "jansen.example reminder")
		before := fx.commands.Load()
		fx.wantNotices(8 * scanInterval)
		if n := fx.commands.Load() - before; n > 2*8 {
			t.Errorf("%d commands in eight rounds without a change; a round has two", n)
		}
		fx.publish("jansen.example MX", "gone")
		fx.wantNotices(scanInterval+time.Hour, "jansen.example change")
		fx.fixMX("jansen.example")
		fx.wantNotices(scanInterval+time.Hour, "jansen.example mended")
		if row, _ := fx.reader().Status(findings.Key{Login: "jansen", Domain: "jansen.example"}); row.Version != 0 {
			t.Errorf("a domain that is right has a row: %+v", row)
		}
	})
}

func TestWhatOneTryOrOneResolverFindsIsNoFault(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("blip", "split", "half", "lame")
		fx.publish("blip.example MX", "gone")
		fx.records.Store("split.example MX", []string{foreignMX})
		fx.publish("half.example MX", foreignMX)
		fx.second.records.Store("half.example MX", []string{"silent"})
		fx.publish("lame.example MX", "silent")
		fx.wantNotices(10 * time.Minute)
		fx.wantState("blip", findings.StateUnconfirmed)
		fx.fixMX("blip.example")
		fx.wantNotices(3 * scanInterval)
		fx.wantState("blip", findings.StateOK)
		for _, login := range []string{"split", "half", "lame"} {
			fx.wantState(login, findings.StateUnknown)
		}
	})
}

func TestTimeoutCausesNoFixedNoticeOrReminder(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen")
		fx.publish("jansen.example MX", foreignMX)
		fx.wantNotices(time.Hour, "jansen.example change")
		fx.publish("jansen.example MX", "silent")
		fx.wantNotices(9 * scanInterval)
		fx.wantState("jansen", findings.StateFaulty)
		fx.publish("jansen.example MX", foreignMX)
		fx.wantNotices(scanInterval+time.Hour, "jansen.example reminder")
	})
}

func TestResolversThatFailOrDenyEverythingStopTheWatch(t *testing.T) {
	for _, response := range []string{"silent", "gone"} {
		runScenario(t, func(fx *fixture) {
			fx.addCustomers("jansen")
			fx.wantNotices(time.Hour)
			fx.override.Store(response)
			fx.second.override.Store(response)
			fx.wantNotices(2 * scanInterval)
			fx.wantState("jansen", findings.StateOK)
			fx.wantWarning("two resolvers must resolve the hosts in api.mx_hosts")
			fx.override.Store("")
			fx.second.override.Store("")
			fx.publish("jansen.example MX", foreignMX)
			fx.wantNotices(time.Hour, "jansen.example change")
			fx.wantWarning("")
		})
	}
}

func TestAMistakeOfTheProviderReachesNoCustomer(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addManyCustomers(100)
		fx.publish("mx3.provider.example A", "203.0.113.3")
		fx.watcher.SetConfig(fx.config, []string{"mx3.provider.example"})
		fx.wantNotices(2 * time.Hour)
		fx.wantWarning("DNS notifications for 100 domains are on hold")
		fx.publish("c000007.example MX", foreignMX)
		fx.watcher.SetConfig(fx.config, providerMXHosts)
		fx.decide(findings.ActionRescan)
		fx.wantNotices(2*time.Hour, "c000007.example change")
		fx.wantWarning("")
	})
}

func TestOperatorSendsOrSkipsHeldNotices(t *testing.T) {
	for action, notices := range map[findings.Action]int{findings.ActionSend: 30, findings.ActionSkip: 0} {
		runScenario(t, func(fx *fixture) {
			logins := fx.addManyCustomers(40)
			for _, login := range logins[:30] {
				fx.publish(login+".example MX", foreignMX)
			}
			fx.wantNotices(2 * scanInterval)
			fx.decide(action)
			if got := fx.collectNotices(time.Hour); len(got) != notices {
				t.Fatalf("after %s: %q", action, got)
			}
			fx.wantWarning("")
			fx.publish("c000003.example MX", "gone")
			fx.wantNotices(scanInterval+time.Hour, "c000003.example change")
		})
	}
}

func TestSeparateNoticesCountTowardDailyLimit(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.config.MaxDailyNotices, fx.config.RemindAfter = 3, 0
		fx.watcher.SetConfig(fx.config, providerMXHosts)
		sent := 0
		for _, login := range fx.addManyCustomers(5) {
			fx.publish(login+".example MX", foreignMX)
			fx.decide(findings.ActionRescan)
			sent += len(fx.collectNotices(time.Hour))
		}
		if sent != 3 {
			t.Errorf("sent %d notices, want 3", sent)
		}
		fx.wantWarning("DNS notifications for 2 domains are on hold")
		fx.wantNotices(day, "c000003.example change", "c000004.example change")
	})
}

func TestTwoLeadersAndLostRepliesSendOneNotice(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.startWatcher()
		fx.repliesToDrop.Store(1)
		fx.addCustomers("jansen", "piet")
		fx.publish("jansen.example MX", foreignMX)
		fx.publish("piet.example MX", foreignMX)
		fx.wantNotices(2*scanInterval, "jansen.example change", "piet.example change")
	})
}

func TestNewLeaderResumesScan(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addManyCustomers(2*scanBatchSize + 50)
		time.Sleep(time.Minute + (scanBatchSize+20)*time.Second)
		fx.watcher.SetLeader(false)
		fx.publish("c000001.example MX", foreignMX)
		fx.publish("c000210.example MX", foreignMX)
		fx.wantNotices(time.Hour)
		fx.startWatcher()
		fx.wantNotices(time.Hour, "c000210.example change")
	})
}

func TestNoNoticeDuringGraceOrForInactiveAccount(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.config.Grace = 3 * scanInterval
		fx.watcher.SetConfig(fx.config, providerMXHosts)
		fx.addCustomers("quick", "slow", "closed")
		for _, login := range []string{"quick", "slow", "closed"} {
			fx.publish(login+".example MX", foreignMX)
		}
		fx.wantNotices(2 * scanInterval)
		fx.fixMX("quick.example") // after the last check within the grace period
		fx.mustApply(func(tx kv.Tx) error {
			_, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "closed", Inactive: "has left"}, IfVersion: directory.AnyVersion}}}.Apply(tx, now())
			return err
		})
		fx.wantNotices(2*scanInterval, "slow.example change")
		fx.wantState("closed", findings.StateOK)
	})
}

func TestRemovalNoticeIsSentUnlessDomainIsRestored(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen", "oops")
		fx.removeDomain("jansen")
		fx.removeDomain("oops")
		fx.wantNotices(3 * time.Minute)
		fx.addCustomers("oops")
		fx.wantNotices(scanInterval, "jansen.example removal")
		fx.wantState("jansen", findings.StateOK)
		fx.wantState("oops", findings.StateOK)
	})
}

func TestStandaloneSPFNoticeIsNotRepeated(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen", "piet", "quiet")
		fx.recordSentMail("jansen")
		fx.recordSentMail("piet")
		fx.mustApply(func(tx kv.Tx) error {
			_, err := relay.RecordSPFStatus{Login: "jansen", Domain: "jansen.example", Failing: true}.Apply(tx, now())
			return err
		})
		fx.wantNotices(8*scanInterval, "piet.example change", "piet.example reminder")
		fx.publish("jansen.example TXT", "v=spf1 ip4:203.0.113.0/24 -all")
		fx.wantNotices(scanInterval+time.Hour, "jansen.example mended")
	})
}

func TestNodeOutageDoesNotMarkSPFFixed(t *testing.T) {
	for _, down := range []int64{1, 2} {
		runScenario(t, func(fx *fixture) {
			fx.addCustomers("jansen", "piet")
			fx.recordSentMail("jansen")
			fx.publish("jansen.example TXT", "v=spf1 ip4:203.0.113.25 -all")
			fx.wantNotices(time.Hour, "jansen.example change")
			fx.nodesDown.Store(down)
			fx.wantNotices(scanInterval)
			fx.watcher.SetLeader(false)
			fx.watcher = fx.startWatcher() // a new leader that has never seen the down node's source IP
			fx.recordSentMail("piet")
			fx.wantNotices(scanInterval + time.Hour)
			fx.wantState("jansen", findings.StateFaulty)
			fx.nodesDown.Store(0)
			fx.wantNotices(scanInterval+time.Hour, "piet.example change")
		})
	}
}

func TestWhatTheProvidersSPFRecordLacksIsNoFaultOfACustomer(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.include.Store("spf.provider.example")
		fx.publish("spf.provider.example TXT", "v=spf1 ip4:203.0.113.25 -all")
		fx.addCustomers("jansen", "piet")
		fx.recordSentMail("jansen")
		fx.recordSentMail("piet")
		fx.publish("jansen.example TXT", "v=spf1 mx include:spf.provider.example -all")
		fx.wantNotices(time.Hour)
		fx.wantState("jansen", findings.StateUnknown)
		fx.wantWarning("the SPF record of spf.provider.example")
		fx.publish("spf.provider.example TXT", "v=spf1 ip4:203.0.113.0/24 -all")
		fx.wantNotices(scanInterval, "piet.example change")
		fx.wantState("jansen", findings.StateOK)
		fx.wantWarning("")
	})
}

func TestLongOutageFallsBackToStandaloneSPFNotice(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		wantMonitoring := func(want bool) {
			t.Helper()
			if fx.watcher.IsMonitoring() != want {
				t.Fatalf("that it watches is not %v", want)
			}
		}
		fx.addCustomers("jansen")
		fx.recordSentMail("jansen")
		fx.wantNotices(10 * time.Minute)
		fx.wantState("jansen", findings.StateUnconfirmed)
		fx.second.override.Store("silent")
		fx.wantNotices(outageThreshold / 2)
		wantMonitoring(true)
		fx.wantNotices(outageThreshold)
		wantMonitoring(false)
		fx.mustApply(func(tx kv.Tx) error {
			_, err := relay.RecordSPFStatus{Login: "jansen", Domain: "jansen.example", Failing: true}.Apply(tx, now())
			return err
		})
		fx.second.override.Store("")
		fx.wantNotices(scanInterval)
		wantMonitoring(true)
		fx.wantState("jansen", findings.StateFaulty)
	})
}

func TestSkipStopsReleasedNotices(t *testing.T) {
	for _, removed := range []bool{false, true} {
		runScenario(t, func(fx *fixture) {
			for _, login := range fx.addManyCustomers(40) {
				if fx.publish(login+".example MX", foreignMX); removed {
					fx.removeDomain(login)
				}
			}
			fx.wantNotices(time.Hour)
			fx.decide(findings.ActionSend)
			for len(fx.collectNotices(700*time.Millisecond)) == 0 {
			}
			fx.decide(findings.ActionSkip)
			if got := fx.collectNotices(time.Hour); len(got) > 1 { // one notice may already have been in flight
				t.Errorf("%d more have left", len(got))
			}
		})
	}
}

func TestNoRemovalNoticeForTransferredDomain(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen", "piet")
		fx.removeDomain("jansen")
		fx.mustApply(func(tx kv.Tx) error {
			_, err := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "piet"}}}}.Apply(tx, now())
			return err
		})
		fx.wantNotices(time.Hour)
		fx.wantState("jansen", findings.StateOK)
	})
}

func TestNoRemovalNoticeDuringGrace(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.config.Grace = time.Hour
		fx.watcher.SetConfig(fx.config, providerMXHosts)
		fx.addCustomers("jansen", "jnasen")
		fx.wantNotices(58 * time.Minute)
		fx.removeDomain("jnasen")
		fx.wantNotices(10 * time.Minute)
		fx.wantState("jnasen", findings.StateOK)
		fx.removeDomain("jansen")
		fx.wantNotices(10*time.Minute, "jansen.example removal")
	})
}

func TestConfigValidation(t *testing.T) {
	for wantErr, change := range map[string]func(*Config){
		"resolvers: 1 listed":                 func(c *Config) { c.Resolvers = []string{"192.0.2.53"} },
		"is listed twice":                     func(c *Config) { c.Resolvers = []string{"192.0.2.53", "192.0.2.53:53"} },
		"is not an IP address":                func(c *Config) { c.Resolvers = []string{"ns.example", "192.0.2.53"} },
		"recheck_interval: 0s is not allowed": func(c *Config) { c.RecheckInterval = 0 },
		"max_daily_notifications: -1":         func(c *Config) { c.MaxDailyNotices = -1 },
	} {
		c := Config{ScanInterval: scanInterval, RecheckInterval: time.Minute}
		if change(&c); c.Check() == nil || !strings.Contains(c.Check().Error(), wantErr) {
			t.Errorf("%+v: %v, not %q", c, c.Check(), wantErr)
		}
	}
}
