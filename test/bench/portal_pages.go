package main

// Request paths of the pages scenario. LOGIN, DOMAIN and ID represent one account, its domain and one of its
// messages. Pages about an object that the deep queue lacks, such as a webhook or an abuse case, are omitted.
const (
	staffPages = `/ /warnings/backup /queues /queues?sort=oldest /queues?name=LOGIN /queues?by=message /queues?by=message&state=hold
		/queues/account/LOGIN /queues/hold?queue=account/LOGIN /messages/ID /messages/ID/text /confirm?do=hold&id=ID
		/find?q=info%40DOMAIN /find?q=LOGIN /find?q=ID /customers /customers?q=LOGIN /new-customer
		/customers/LOGIN /customers/LOGIN/access /customers/LOGIN/change /customers/LOGIN/events /customers/LOGIN/factor
		/customers/LOGIN/filter /customers/LOGIN/forwards /customers/LOGIN/hold /customers/LOGIN/mailboxes
		/customers/LOGIN/password/remove /customers/LOGIN/port25 /customers/LOGIN/relay /customers/LOGIN/remove
		/customers/LOGIN/route /customers/LOGIN/trail /customers/LOGIN/visit /customers/LOGIN/domains/new
		/customers/LOGIN/domains/DOMAIN /customers/LOGIN/domains/DOMAIN/ages /customers/LOGIN/domains/DOMAIN/kind
		/customers/LOGIN/domains/DOMAIN/remove /customers/LOGIN/domains/DOMAIN/routing
		/history /history?account=LOGIN /quarantine /audit /audit?object=LOGIN /rules /rules/new /senders /senders/requests
		/complaint /sessions /sessions/trace /dns /port25 /webhooks /cluster /cluster/pool /cluster/sources
		/people /new-user /people/marloes /me /me/factor`

	customerPages = `/my/ /my/domains /my/domains/DOMAIN /my/domains/DOMAIN/addresses /my/domains/DOMAIN/ldap /my/domains/DOMAIN/mirror
		/my/history /my/history/ID /my/quarantine /my/filter /my/senders /my/sending /my/setup /my/usage
		/my/settings /my/trail /my/port25 /my/events /my/mailboxes /my/mail /my/mail/write`

	// scanningPages read every message. They come last, because their background refreshes would slow the others.
	scanningPages = `/queues?by=message&older=7d /queues?by=sender /queues?by=client`
)
