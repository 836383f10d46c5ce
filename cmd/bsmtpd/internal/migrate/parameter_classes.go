package migrate

import (
	"path"
	"strings"
)

// treatment is what a migration does about a Postfix parameter.
type treatment int

const (
	unclassified treatment = iota // a note
	translated                    // in main.cf; for a service, it is a problem
	routeOption                   // translated for each transport
	irrelevant                    // it concerns only Postfix's installation, performance or wording
	advised                       // a note: bsmtpd has its own way, and mail is not misdirected
	significant                   // a problem: it can affect routing, TLS, recipients or relaying
)

// parameterClass classifies some parameters.
type parameterClass struct {
	treatment
	names    string // patterns for path.Match; smtp_ also stands for lmtp_
	harmless string // a regular expression for the values that have no effect, besides the empty one
	advice   string
}

const (
	inboundTLS = "bsmtpd requires TLS for logins, but not from other mail servers or relay networks"
	ownSenders = `users may send as their own addresses and aliases; for others, see --send-as in "bsmtpd mailbox set --help"`
	useFilter  = "see filter.rspamd and filter.clamd"

	dovecotSenders = "users whose mailboxes stay in Dovecot cannot log in to bsmtpd to send mail; keep their submission server, " +
		`or give each a new login with "bsmtpd relay server add LOGIN --name NAME", and accept this problem`
)

// parameterClasses lists the parameters of Postfix 2.0 to 3.10. The first match applies.
var parameterClasses = []parameterClass{
	{treatment: translated, names: `myhostname mydomain myorigin mydestination append_dot_mydomain compatibility_level parent_domain_matches_subdomains
		relay_domains relay_recipient_maps relayhost transport_maps local_transport mailbox_transport virtual_transport relay_transport default_transport
		virtual_maps virtual_alias_domains virtual_alias_maps virtual_mailbox_domains virtual_mailbox_maps virtual_mailbox_base alias_maps
		local_recipient_maps canonical_maps recipient_canonical_maps recipient_delimiter propagate_unmatched_extensions mynetworks mynetworks_style smtpd_restriction_classes
		smtpd_reject_unlisted_recipient smtpd_client_restrictions smtpd_helo_restrictions smtpd_sender_restrictions smtpd_relay_restrictions
		smtpd_recipient_restrictions smtpd_data_restrictions smtpd_end_of_data_restrictions`},
	{treatment: routeOption, names: `disable_dns_lookups fallback_relay smtp_fallback_relay smtp_tcp_port smtp_dns_support_level smtp_use_tls smtp_enforce_tls
		smtp_tls_enforce_peername smtp_tls_security_level smtp_tls_wrappermode smtp_tls_policy_maps smtp_tls_per_site smtp_tls_*_cert_match
		smtp_tls_fingerprint_digest smtp_tls_mandatory_protocols smtp_tls_CAfile smtp_tls_CApath smtp_tls_trust_anchor_file
		smtp_sasl_auth_enable smtp_sasl_password_maps smtp_sasl_password_result_delimiter smtp_sasl_security_options smtp_sasl_mechanism_filter`},

	{significant, "always_bcc", "", `bsmtpd has no archive address; a forward with --keep copies the mail for one address, and "bsmtpd mirror" keeps a domain's inbound mail`},
	{significant, "recipient_bcc_maps", "", "add forwards with --keep"},
	{significant, "sender_bcc_maps", "", "bsmtpd does not copy outbound mail"},
	{significant, "luser_relay fallback_transport fallback_transport_maps", "", "for unknown users, add a forward for @DOMAIN, or give the domain a route"},
	{significant, "mailbox_transport_maps mailbox_command_maps", "", `see "bsmtpd domain route add --help"`},
	{significant, "mailbox_command", "", "bsmtpd does not deliver to commands"},
	{significant, "best_mx_transport", "", "add those domains to relay_domains in a copy of main.cf"},
	{significant, "sender_dependent_relayhost_maps sender_dependent_default_transport_maps", "", "list the senders in delivery.smarthost_rules, and accept this problem"},
	{significant, "smtp_sender_dependent_authentication sender_based_routing", "no", "list the senders and their logins in delivery.smarthost_rules"},
	{significant, "smtp_generic_maps", "", "bsmtpd does not rewrite the recipients of outbound mail"},
	{significant, "masquerade_classes", `((envelope_sender|header_\w+)[ ,]*)*`, "bsmtpd does not rewrite recipients; add forwards"},
	{significant, "relocated_maps", "", "bsmtpd does not reject these addresses with their new location"},
	{significant, "content_filter smtpd_proxy_filter default_filter_nexthop", "", "mail no longer passes through that server; " + useFilter},
	{significant, "receive_override_options", `((no_milters|no_header_body_checks)[ ,]*)*`, "bsmtpd always applies aliases and recipient lists"},
	{significant, "append_at_myorigin resolve_dequoted_address", "yes", "addresses are resolved as by default"},
	{significant, "allow_untrusted_routing resolve_null_domain resolve_numeric_domain", "no", "addresses are resolved as by default"},
	{significant, "known_tcp_ports", "((lmtp=24|smtp=25|smtps=submissions=465|submission=587)[ ,]*)+", "use port numbers in a copy of main.cf"},
	{significant, "unknown_local_recipient_reject_code unknown_relay_recipient_reject_code unknown_virtual_*_reject_code", `5\d\d`, "bsmtpd rejects unknown recipients permanently"},
	{significant, "smtpd_tls_security_level postscreen_tls_security_level", "none|may", inboundTLS},
	{significant, "smtpd_enforce_tls postscreen_enforce_tls smtpd_tls_wrappermode", "no", inboundTLS},
	{significant, "smtpd_tls_req_ccert", "no", "bsmtpd does not ask clients for certificates"},
	{significant, "smtpd_command_filter postscreen_command_filter", "", "bsmtpd does not rewrite SMTP commands"},
	{significant, "qmqpd_authorized_clients", "", "bsmtpd has no QMQP; let those clients relay by SMTP"},
	{significant, "rewrite_service_name", "rewrite", "only the default address resolver is read"},
	{significant, "multi_instance_directories", "", "run this command for each instance"},

	{advised, "header_checks body_checks mime_header_checks nested_header_checks", "", `see "bsmtpd rule add --help"`},
	{advised, "smtp_*_checks milter_header_checks", "", "bsmtpd does not remove or change headers"},
	{advised, "forward_path", "", "the users' .forward files are not read"},
	{advised, "proxy_interfaces", "", "a backup MX is recognized by myhostname only"},
	{advised, "smtp_tls_servername", "", "bsmtpd sends the name of the route's host"},
	{advised, "smtpd_sasl_exceptions_networks", "", "bsmtpd offers authentication to all clients"},
	{advised, "sender_canonical_maps masquerade_domains", "", "bsmtpd rewrites only the sender of forwarded mail (relay.srs_domain)"},
	{advised, "smtpd_milters non_smtpd_milters smtpd_milter_maps", "", `see filter.milters and "bsmtpd dkim import --help"`},
	{advised, "smtpd_tls_cert_file smtpd_tls_chain_files smtpd_tls_eccert_file tls_server_sni_maps", "", "see smtpd.tls_cert"},
	{advised, "smtp_tls_cert_file smtp_tls_chain_files smtp_tls_eccert_file smtp_tls_dcert_file", "", "if a server asks for it, see delivery.client_certificates"},
	{advised, "smtpd_sasl_auth_enable", "no", `run "bsmtpd account password --import FILE"; ` + ownSenders},
	{advised, "smtpd_sender_login_maps", "", ownSenders},
	{advised, "postscreen_dnsbl_sites postscreen_access_list maps_rbl_domains smtpd_dns_reply_filter", "",
		`see filter.lookups.dnsbl and "bsmtpd block add --help"`},
	{advised, "smtpd_upstream_proxy_protocol postscreen_upstream_proxy_protocol smtpd_authorized_x*_hosts", "", "see smtpd.proxies and filter.upstream_mx"},
	{advised, "maximal_queue_lifetime", "", `customers' mail does not expire unless you run "bsmtpd domain set DOMAIN --max-age 5d"`},
	{advised, "defer_transports", "", "bsmtpd delivers mail without waiting for ETRN"},
	{advised, "smtp_bind_address smtp_bind_address6", "", "see delivery.source_addresses"},
	{advised, "smtp_host_lookup", "dns", "add the routes' host names from /etc/hosts to the new server"},
	{advised, "smtp_reply_filter smtp_dns_reply_filter *_delivery_status_filter", "", "see delivery.reply_rules"},

	{treatment: irrelevant, names: `*_directory *_path *_limit *_limits *_limit_exceptions *_timeout *_deadline *_time *_delay *_interval *_ttl *_lifetime *_code *_reason
		*_action *_feedback *_delivery_slot* *_recipient_refill_* *_service_name *_notice_recipient *_expansion_filter *_lock *_lock_attempts *_lookup_key
		*_min_data_rate *_loglevel *_footer *_footer_maps *_reply *_reply_maps *_discard_ehlo_* *_canonical_classes canonical_classes masquerade_exceptions
		address_verify_* allow_mail_to_* anvil_* authorized_* berkeley_db_* bounce_* connection_cache_* debug* dnssec_probe enable_* fast_flush_* fork_* hash_queue_*
		ipc_* lmdb_* mail_* maillog_* max_idle max_use message_* milter_* multi_instance_* postmulti_* postscreen_* proxy_* qmgr_* qmqpd_* queue_* smtputf8_* strict_*
		syslog_* tls_* tlsproxy_* smtp_address_* smtp_connection_* smtp_pix_* smtp_sasl_* smtp_skip_* smtp_tls_* smtp_*_ehlo smtp_helo_name lmtp_lhlo_name
		smtp_send_* smtp_randomize_addresses smtp_balance_inet_protocols smtp_bind_address_enforce smtp_cname_overrides_servername smtp_quote_rfc821_envelope
		smtp_dns_resolver_options smtp_defer_if_no_mx_address_found lmtp_assume_final smtpd_forbid* smtpd_policy_* smtpd_proxy_* smtpd_sasl_* smtpd_tls_*
		smtpd_use_tls smtpd_banner smtpd_delay_* smtpd_etrn_restrictions smtpd_helo_required smtpd_peername_lookup smtpd_client_port_logging smtpd_noop_commands
		smtpd_history_flush_threshold smtpd_log_access_permit_actions smtpd_reject_unlisted_sender smtpd_relay_before_recipient_restrictions
		alias_database allow_min_user allow_percent_hack always_add_missing_headers biff broken_sasl_auth_clients confirm_delay_cleared default_database_type
		default_privs disable_mime_* disable_verp_bounces disable_vrfy_command double_bounce_sender empty_address_recipient expand_owner_alias
		export_environment import_environment header_from_format helpful_warnings home_mailbox ignore_mx_lookup_error inet_interfaces inet_protocols
		initial_destination_concurrency internal_mail_filter_classes local_header_rewrite_clients local_login_sender_maps master_service_disable
		notify_classes owner_request_special permit_mx_backup_networks prepend_delivered_header relay_clientcerts remote_header_rewrite_domain
		respectful_logging setgid_group show_user_unknown_table_name soft_bounce swap_bangpath undisclosed_recipients_header
		virtual_gid_maps virtual_minimum_uid virtual_uid_maps *_initial_destination_concurrency *_prefix_length *verp_* *_compatibility *_debug
		alternate_config_directories cleanup_replace_stray_cr_lf daemon_table_open_error_is_fatal detect_8bit_encoding_header dns_ncache_ttl_fix_enable
		dont_remove frozen_delivered_to info_log_address_format lmtp_cache_connection lmtp_discard_lhlo_* local_command_shell process_* reset_owner_alias
		send_cyrus_sasl_authzid sendmail_fix_line_endings service_name smtpd_hide_client_session stress tcp_windowsize`},
}

func classifyParameter(name string) parameterClass {
	alike := name
	if rest, ok := strings.CutPrefix(name, "lmtp_"); ok {
		alike = "smtp_" + rest
	}
	for _, c := range parameterClasses {
		for pattern := range strings.FieldsSeq(c.names) {
			if matches, _ := path.Match(pattern, alike); matches || pattern == name {
				return c
			}
		}
	}
	return parameterClass{}
}
