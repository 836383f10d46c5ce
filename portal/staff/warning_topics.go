package staff

import "bsmtpd/api/wire"

// topicHelp explains a kind of warning to the help desk, which has neither a shell nor the manual.
type topicHelp struct {
	Title   string
	Meaning string
	Effect  string // on customers
	Action  string // what the help desk can do
	fixes   []fixButton

	affectedPath string // if set, an affected item links to this path followed by its text
}

// helpFor returns the explanation of a topic. A topic from a newer node gets that of wire.TopicOther.
func helpFor(topic wire.Topic) topicHelp {
	if help, ok := helpByTopic[topic]; ok {
		return help
	}
	return helpByTopic[wire.TopicOther]
}

func queuesByReasonLink(reason string) fixButton {
	return staffLink("View queues", "/queues?why="+reason)
}

var (
	viewHistoryLink = staffLink("View history", "/history")
	customersLink   = staffLink("View customers", "/customers")
	addCustomerLink = actionLink("add-account", "Add customer…", "/new-customer")
)

var helpByTopic = map[wire.Topic]topicHelp{
	wire.TopicOther: {
		Title:   "Node warning",
		Meaning: "A node reports a problem for which this portal has no explanation. This happens during an upgrade, while nodes run different versions.",
		Effect:  "A warning alone does not stop a node. The cluster page shows whether each node is accepting mail.",
		Action:  "Check the cluster page, and send an operator the text below.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicQuorum: {
		Title:   "Cluster quorum",
		Meaning: "A message is accepted only when a majority of the voting nodes, the quorum, has stored it. Either that majority is missing, or the cluster has two voters and needs both.",
		Effect:  "Without a leader, no mail is accepted or delivered, and settings cannot be changed. Stored mail is kept, and sending servers retry. With two working voters, mail flows normally.",
		Action:  "If there is no leader, alert an operator immediately, and tell customers that mail is delayed.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicNode: {
		Title:   "Node out of service",
		Meaning: "A node is one of the servers that handle mail. This one is stopped, cut off from the others, or unable to store new mail.",
		Effect:  "The other nodes take over as long as a majority is running, although some connections may fail. Otherwise mail is delayed, and sending servers retry.",
		Action:  "Alert an operator. The cluster page shows whether mail is still accepted, and how many more nodes may fail.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicDegraded: {
		Title:   "Node degraded",
		Meaning: "A node is running, but its disk is slow or full, its link to the other nodes is slow or blocked, or it cannot connect to mail servers.",
		Effect:  "The other nodes take over its work as long as a majority is healthy. Mail sent to this node may be delayed.",
		Action:  "Send an operator the text below. The warning ends automatically after the repair.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicCatchUp: {
		Title:   "Node catching up",
		Meaning: "A node that is new or was offline is copying the mail that it lacks from the other nodes.",
		Effect:  "The other nodes handle the mail until it has finished.",
		Action:  "Follow the progress on the cluster page. Alert an operator if the node cannot catch up.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicDisk: {
		Title:   "Disk space",
		Meaning: "A node is running out of space for mail. It stops accepting new mail before its disk is full, and resumes when space is freed.",
		Effect:  "Low space has no effect yet. Once the node defers mail, incoming mail is delayed and customers may be unable to send. Accepted mail is kept.",
		Action:  "Alert an operator, immediately if this is an error. Look for unusually large queues: delivering their mail frees space.",
		fixes:   []fixButton{purgeLink, staffLink("View queues", "/queues")},
	},
	wire.TopicErasure: {
		Title:   "Deleted mail on disk",
		Meaning: "A node erases delivered and deleted mail from its disk within two days, or sooner if a domain has a mirror. It has missed that deadline.",
		Effect:  "Mail flows normally. Someone with access to the disk could read deleted mail for longer than promised.",
		Action:  "Send an operator the text below today.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicClock: {
		Title:   "Node clock",
		Meaning: "The clock of one node differs from those of the others.",
		Effect:  "Mail flows normally, because a node with a wrong clock uses the time of the others. The times in its log may be wrong.",
		Action:  "Ask an operator to check the time synchronization of that node.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicNodeCertificate: {
		Title:   "Cluster certificate",
		Meaning: "Nodes identify themselves to each other with certificates that renew automatically. One renewal is overdue.",
		Effect:  "There is no effect yet, and customers never see this certificate. When it expires, the node drops out of the cluster.",
		Action:  "Tell an operator today. The time left is shown below.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicVersions: {
		Title:   "Software versions",
		Meaning: "The nodes run different versions. This is normal during an upgrade, which is done one node at a time.",
		Effect:  "New features wait for the last node. If this is an error, a node is too old for the others, and new mail is deferred.",
		Action:  "Alert an operator immediately if this is an error. Otherwise, report it if no upgrade is in progress.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicSettings: {
		Title:   "Settings differ between nodes",
		Meaning: "Each node has its own configuration. A setting that should be equal on all nodes differs, usually because a change was not repeated on one of them.",
		Effect:  "The result can depend on the node that handles a message or a login, so a problem may seem to come and go.",
		Action:  "Send an operator the names of the settings below, and mention any complaints about intermittent problems.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicDamage: {
		Title:   "Damaged data",
		Meaning: "A node could not read some of its stored data, which often means a failing disk. In a cluster, it repairs the data from the other nodes.",
		Effect:  "Repaired data has no effect. A message that no node can read is not delivered until an operator has recovered it.",
		Action:  "Alert an operator, even if the repair succeeded. Pass on the queue ID of any message that a customer cannot open or is waiting for.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicDivergence: {
		Title:   "Node data differs",
		Meaning: "All nodes should hold the same data. One node's copy is or was different, for example because it was started from an old disk image.",
		Effect:  "Mail that only that node held can arrive late or twice. Account changes that only it held may need to be repeated.",
		Action:  "Alert an operator immediately, and pass on any reports of missing mail or settings.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicConfig: {
		Title:   "Configuration",
		Meaning: "A node's configuration has an error, a risky value, or a change that needs a restart.",
		Effect:  "The node keeps running with the last settings that it accepted, so a recent change may not be in effect. The text below names any other consequence.",
		Action:  "Send an operator the text below. The configuration cannot be changed in the portal.",
	},
	wire.TopicService: {
		Title:   "Service not running",
		Meaning: "A node cannot use the port or the directory of a service that its configuration enables.",
		Effect:  "That service is unavailable on the node. Other mail flows normally.",
		Action:  "Send an operator the text below.",
	},
	wire.TopicLog: {
		Title:   "Log messages dropped",
		Meaning: "A node cannot write its log, because the log's disk is full or the program that collects it has stopped.",
		Effect:  "Mail flows normally. The message history does not depend on the log.",
		Action:  "Tell an operator. You can still trace mail in the history.",
		fixes:   []fixButton{viewHistoryLink},
	},
	wire.TopicEncryption: {
		Title:   "Encryption at rest",
		Meaning: "Mail is encrypted on the node's disk. The key is no longer available to the node, or a change of key is unfinished.",
		Effect:  "Mail flows while the node keeps running. Without its key, the node cannot start again.",
		Action:  "Tell an operator today, before anyone restarts the node.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicSandbox: {
		Title:   "Sandbox",
		Meaning: "For security, the server may open only the files that it was given at startup. It now needs a file that it cannot open.",
		Effect:  "Whatever depends on that file, such as a renewed certificate or new DNS settings, may not take effect.",
		Action:  "Send an operator the text below.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicTLS: {
		Title:   "TLS certificates",
		Meaning: "A certificate lets mail programs, browsers and other servers encrypt their connections. One is missing, has expired, or has not been renewed in time.",
		Effect:  "A certificate that is still valid has no effect. With an expired or missing one, customers get security warnings or cannot log in, and some servers do not deliver mail.",
		Action:  "Alert an operator, immediately if the certificate has expired. Do not advise customers to turn off encryption or to accept an invalid certificate.",
	},
	wire.TopicExposure: {
		Title:   "Unprotected listener",
		Meaning: "A node accepts passwords without encryption, or serves its statistics without a login, on an address that may be public.",
		Effect:  "Mail flows normally. Unless a firewall protects that address, others could intercept passwords or read the statistics.",
		Action:  "Send an operator the text below. Advise customers to use TLS in their mail programs.",
	},
	wire.TopicProviderDNS: {
		Title:   "The provider's DNS records",
		Meaning: "Other servers use the provider's own DNS records to find this service and to verify its mail. A record is missing or incorrect, or could not be checked.",
		Effect:  "Wrong A or MX records can keep mail from arriving. With wrong PTR, SPF, DKIM or DMARC records, outgoing mail may be rejected or filed as spam.",
		Action:  "Send the text below to an operator or to the provider's DNS administrator. Customers do not need to change their own records.",
	},
	wire.TopicNoDomains: {
		Title:   "No domains",
		Meaning: "No customer has a domain yet. This is normal on a new installation.",
		Effect:  "Mail for customer domains is deferred, and sending servers retry.",
		Action:  "Ask an operator to add the customers. If there were domains before, alert an operator immediately: the server may have started with the wrong data.",
		fixes:   []fixButton{addCustomerLink, customersLink},
	},
	wire.TopicPostmaster: {
		Title:   "Postmaster mail",
		Meaning: "The postmaster address receives reports from other mail administrators and from this server. Mail is waiting there, or the address belongs to no account.",
		Effect:  "Customers' mail flows normally, but complaints and delivery problems may go unnoticed.",
		Action:  "Ask an operator to read that mail, and to direct it to a mailbox that someone checks.",
		fixes:   []fixButton{addCustomerLink},
	},
	wire.TopicBackup: {
		Title:   "Backups",
		Meaning: "A backup is missing, overdue or unusable, or old backups cannot be removed. The copies on other nodes are no substitute, because deletions apply to all nodes.",
		Effect:  "Mail flows normally. After a disaster, mail and changes since the last usable backup could be lost.",
		Action:  "Tell an operator today. Do not promise a customer a restore before an operator has confirmed that it is possible.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicObjectStore: {
		Title:   "Object storage",
		Meaning: "Older mail is kept in an external storage service. A node cannot use that service, or has found a problem with the data in it.",
		Effect:  "While reads fail, older messages cannot be opened or delivered. New mail is still stored on the nodes' own disks.",
		Action:  "Alert an operator. Ask customers who cannot open a message to try again later, and not to delete it.",
		fixes:   []fixButton{queuesByReasonLink(wire.WaitsStorage)},
	},
	wire.TopicOwnership: {
		Title:   "Another cluster has taken over",
		Meaning: "Another installation, usually one restored from a backup, has claimed the backups or storage of this one. Only one of them may use these.",
		Effect:  "Backups, account moves and uploads to object storage may have stopped. If both installations are running, mail can be delivered twice.",
		Action:  "Alert an operator immediately, who must decide which installation stays in service.",
	},
	wire.TopicTestCopy: {
		Title:   "Test copy",
		Meaning: "This server was restored from a backup as a test. It accepts no new mail and sends none.",
		Effect:  "Customers are not affected. The data here is as old as the backup, and changes do not reach the live service.",
		Action:  "Use the portal of the live service to help customers.",
	},
	wire.TopicDeliveryStopped: {
		Title:   "Deliveries stopped",
		Meaning: "The node that schedules all deliveries is paused, usually because its disk is full. No other node has taken over.",
		Effect:  "No mail is delivered. It stays queued.",
		Action:  "Alert an operator now, and send the text below.",
		fixes:   []fixButton{clusterLink},
	},
	wire.TopicSchedule: {
		Title:   "Delivery schedule",
		Meaning: "Every queue should have a next delivery attempt, and a periodic sweep finds those that have none. An attempt is missing, or the sweep is overdue.",
		Effect:  "Some mail may be delayed by hours. It stays queued.",
		Action:  "Retry the waiting queues, and tell an operator.",
		fixes:   []fixButton{queuesByReasonLink(wire.WaitsDue), clusterLink},
	},
	wire.TopicRefusingServers: {
		Title: "Customer servers refuse all mail",
		Meaning: "These customers' own mail servers answer, but refuse everything, or TLS or the login fails. " +
			"The usual cause is a change in their relay settings, spam filter, certificate or password.",
		Effect: "These customers receive no mail. It stays queued until their server accepts it or it expires.",
		Action: "Open each customer below for the server's reply and an explanation to pass on. Choose Retry now once it is fixed. If many are affected at once, alert an operator: the provider's IP address may be on a blocklist.",
		fixes:  []fixButton{queuesByReasonLink(wire.WaitsRefused)},
	},
	wire.TopicDeferringServers: {
		Title:   "Customer servers defer all mail",
		Meaning: "These customers' own mail servers have answered every message with a temporary error for over 12 hours. A full disk or a broken virus scanner is a common cause.",
		Effect:  "These customers receive no mail. It is retried until their server accepts it or it expires.",
		Action:  "Open each customer below, and pass the server's reply on to its administrator. Choose Retry now once it is fixed.",
		fixes:   []fixButton{queuesByReasonLink(wire.WaitsDeferred)},
	},
	wire.TopicDeferredMessages: {
		Title:   "Customer servers defer some mail",
		Meaning: "These customers' own mail servers accept mail, but have deferred certain messages for over 12 hours. Often one recipient's mailbox is full.",
		Effect:  "Only those messages are delayed, so the customer may not have noticed. They are retried until they expire.",
		Action:  "Open each customer's queue to see the recipients and the server's replies, and tell the customer.",
		fixes:   []fixButton{staffLink("View queues", "/queues?older=12h")},
	},
	wire.TopicRejectedMessages: {
		Title:   "Servers reject some mail",
		Meaning: "These servers reject certain messages because of their own settings or a fault. Often they check SPF or DMARC against the provider's IP addresses.",
		Effect:  "Those messages bounce after five days. The customer may not have noticed, because other mail arrives.",
		Action:  "Open each customer below for the server's reply and an explanation to pass on. Choose Retry now once it is fixed. For a smarthost, alert an operator.",
		fixes:   []fixButton{staffLink("View queues", "/queues?older=20m")},
	},
	wire.TopicSmarthost: {
		Title:   "Smarthost refuses mail",
		Meaning: "Outgoing mail is handed to another server, the smarthost. It refuses everything, for example because a password has changed.",
		Effect:  "Mail that uses this smarthost does not reach its recipients. It stays queued, so customers need not send it again.",
		Action:  "Alert an operator immediately. The queues show the smarthost's reply.",
		fixes:   []fixButton{queuesByReasonLink(wire.WaitsRefused)},
	},
	wire.TopicSuspension: {
		Title:   "Delivery suspended",
		Meaning: "An operator has suspended all delivery, for example for maintenance.",
		Effect:  "Mail is still accepted and queued. It is delivered when the suspension ends.",
		Action:  "Check who suspended delivery and why, and tell customers that mail is delayed. Only an operator can resume it.",
		fixes:   []fixButton{resumeLink("all"), suspensionsLink},
	},
	wire.TopicRules: {
		Title:   "Rules and held mail",
		Meaning: "Operators use rules to hold, limit or refuse mail during an incident. A rule applies to all mail, or a rule has ended and its mail is still on hold.",
		Effect:  "Held mail is not delivered, and neither the sender nor the recipient is notified. Other rules delay or refuse mail.",
		Action:  "Open the rule to see its author and reason. Ask that operator whether it is still needed, or whether its mail can be released.",
		fixes:   []fixButton{rulesLink},
	},
	wire.TopicQuota: {
		Title:   "Full accounts",
		Meaning: "These customers have no room for new mail, usually because their server is down or their mailbox is not read.",
		Effect:  "Their stored mail is safe. New mail for them is rejected, or deferred if the operator has chosen that.",
		Action:  "Raise the quota on the customer's page, or ask them to fetch or delete mail.",
	},
	wire.TopicNAS: {
		Title:   "Access server reports no logins",
		Meaning: "A network access server (NAS) reports when a customer comes online, which starts the delivery of their mail. One has been silent for unusually long.",
		Effect:  "Its customers get queued mail at the next scheduled retry instead of when they connect.",
		Action:  "Tell an operator or the network team. For a customer who is waiting, choose Retry now on their page.",
		fixes:   []fixButton{queuesByReasonLink(wire.WaitsOffline)},
	},
	wire.TopicSourceIP: {
		Title:   "Outbound IP address",
		Meaning: "An IP address that sends customers' mail is on a blocklist, is blocked by a receiver, or is set up incorrectly. A listing usually follows spam from one customer.",
		Effect:  "Outgoing mail from that address may be delayed, rejected or filed as spam.",
		Action:  "Alert an operator. The IP pool shows whether the address is still in use, and the top senders may reveal the source of spam.",
		fixes:   []fixButton{poolLink, sendersLink},
	},
	wire.TopicSuspects: {
		Title:   "Suspected spam senders",
		Meaning: "The outgoing mail of these customers looks like spam. The usual causes are a stolen password, an infected computer or a large mailing.",
		Effect:  "Their mail to new recipients is rate-limited. Their incoming mail is not affected.",
		Action:  "Open each customer below for the reason, and ask whether they meant to send this mail. If not, they must change their passwords and check their computers. An operator can trust or block the server.",
		fixes:   []fixButton{sendersLink},
	},
	wire.TopicHeldSpam: {
		Title:   "Outbound spam on hold",
		Meaning: "Most of the recent mail of these senders to new recipients scores as spam. The usual causes are a stolen password, an infected computer or a newsletter.",
		Effect:  "That mail is held, and goes to the trash after the outbound queue lifetime. Their other mail is sent.",
		Action:  "Open a sender below, and ask the customer whether they meant to send the mail. If so, release it, which lets its text pass for that sender. If not, ask an operator to remove it.",
		fixes:   []fixButton{sendersLink},

		affectedPath: "/queues?by=message&state=hold&sent_by=",
	},
	wire.TopicServerRequests: {
		Title:   "Sending servers awaiting approval",
		Meaning: "These customers have asked to send mail from a new server.",
		Effect:  "That server cannot send through the provider until it is approved or has sent its one-time code.",
		Action:  "If the request has a code, remind the customer to send it. Otherwise, ask an operator to decide.",
		fixes:   []fixButton{staffLink("View requests", requestsPath)},
	},
	wire.TopicForwarding: {
		Title:   "Mail forwarding",
		Meaning: "Forwarded mail gets a sender address in a domain of the provider, so that it passes the receiver's SPF check. That domain is not set up correctly.",
		Effect:  "Some forwarded mail may be delayed, rejected or not forwarded, and bounces may not reach the original sender.",
		Action:  "Send an operator the text below. The history shows what happened to a particular message.",
		fixes:   []fixButton{viewHistoryLink},
	},
	wire.TopicPort25: {
		Title:   "Port 25 filtering",
		Meaning: "Firewalls and access servers control which customers may use port 25 directly. A large change is waiting for confirmation, or an access server has not applied a change.",
		Effect:  "A customer's new exception or block may not be in effect yet.",
		Action:  "Check which customers are waiting, and tell an operator. Only an operator can publish a withheld list.",
		fixes:   []fixButton{actionLink("accept-export", "Publish list…", "/port25/accept"), staffLink("View port 25 status", "/port25")},
	},
	wire.TopicScanner: {
		Title:   "Spam or virus scanner",
		Meaning: "A node gets no results from an external spam or virus scanner.",
		Effect:  "Depending on the configuration, mail is either delayed or delivered without that scan.",
		Action:  "Alert an operator immediately. The history shows whether mail is being deferred.",
		fixes:   []fixButton{viewHistoryLink},
	},
	wire.TopicDNSBL: {
		Title:   "DNS blocklist unavailable",
		Meaning: "The filter looks up senders in public blocklists (DNSBLs). One list gives wrong answers or none, so it is skipped. This does not mean that the provider is listed.",
		Effect:  "Customers may receive more spam. The other checks still apply.",
		Action:  "Tell an operator if the warning stays.",
	},
	wire.TopicDigests: {
		Title:   "Quarantine digest overdue",
		Meaning: "Customers get a digest of their quarantined mail. One could not be sent, usually because the account has no usable contact address.",
		Effect:  "The customer may not know that mail is in quarantine. They can still see it in their portal.",
		Action:  "Ask an operator to identify the account and correct its contact address. If a customer misses mail, search the quarantine.",
		fixes:   []fixButton{staffLink("View quarantine", "/quarantine")},
	},
	wire.TopicCustomerDNS: {
		Title:   "Monitoring of customers' DNS",
		Meaning: "The server checks customers' DNS records and notifies them of mistakes. The checks have stopped, or notifications are held because the cause may lie with the provider.",
		Effect:  "Customers are not told about incorrect records. The monitoring itself does not affect mail.",
		Action:  "Review the affected domains, and tell an operator before asking customers to change their records.",
		fixes:   []fixButton{staffLink("DNS monitoring", "/dns")},
	},
	wire.TopicLDAP: {
		Title:   "LDAP sync",
		Meaning: "The valid addresses of these domains are copied from the customer's own directory, such as Active Directory. The last attempt failed.",
		Effect:  "The previous list stays in use, so mail to newly created addresses may not be accepted.",
		Action:  "Open each customer below, and then the domain, for the reason. Ask the customer to check their directory server, its firewall and the password.",
	},
	wire.TopicWebhooks: {
		Title:   "Events and webhooks paused",
		Meaning: "Events and webhooks report mail activity to customers' own software. They are paused for all customers.",
		Effect:  "Mail flows normally, but that software gets no notifications.",
		Action:  "Ask an operator to resume them once all nodes are upgraded.",
		fixes:   []fixButton{staffLink("Events and webhooks", "/webhooks")},
	},
	wire.TopicMoves: {
		Title:   "Account moves",
		Meaning: "An account is being moved between this cluster and another. The move, or the forwarding of mail after it, has stalled or failed.",
		Effect:  "The customer's mail may be delayed. During the last step of a move, they may be unable to log in or change settings.",
		Action:  "Send an operator the text below, immediately if the customer has noticed.",
		fixes:   []fixButton{customersLink},
	},
	wire.TopicMirror: {
		Title:   "MailMirror",
		Meaning: "MailMirror keeps encrypted copies of a domain's mail for a limited time. Copies are not being made, or old keys have not been destroyed in time.",
		Effect:  "Mail is delivered normally. Mail without a copy cannot be resent later, and old copies may remain readable for longer than promised.",
		Action:  "Tell an operator today. After a restore, the customers below may need to set a new mirror password.",
		fixes:   []fixButton{clusterLink},
	},
}
