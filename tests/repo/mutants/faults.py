"""All faults that are planted."""

from __future__ import annotations

from repo.mutants.faults_of_actors import FAULTS_OF_ACTORS
from repo.mutants.faults_of_alerts import FAULTS_OF_ALERTS
from repo.mutants.faults_of_canaries import FAULTS_OF_CANARIES
from repo.mutants.faults_of_changes_by_programs import FAULTS_OF_CHANGES_BY_PROGRAMS
from repo.mutants.faults_of_clients import FAULTS_OF_CLIENTS
from repo.mutants.faults_of_commands import FAULTS_OF_COMMANDS
from repo.mutants.faults_of_dns import FAULTS_OF_DNS
from repo.mutants.faults_of_etcd import FAULTS_OF_ETCD
from repo.mutants.faults_of_former_configurations import FAULTS_OF_FORMER_CONFIGURATIONS
from repo.mutants.faults_of_founding import FAULTS_OF_FOUNDING
from repo.mutants.faults_of_guards import FAULTS_OF_GUARDS
from repo.mutants.faults_of_histories import FAULTS_OF_HISTORIES
from repo.mutants.faults_of_hosts import FAULTS_OF_HOSTS
from repo.mutants.faults_of_hung_paths import FAULTS_OF_HUNG_PATHS
from repo.mutants.faults_of_jobs import FAULTS_OF_JOBS
from repo.mutants.faults_of_launches import FAULTS_OF_LAUNCHES
from repo.mutants.faults_of_logs import FAULTS_OF_LOGS
from repo.mutants.faults_of_members import FAULTS_OF_MEMBERS
from repo.mutants.faults_of_messages import FAULTS_OF_MESSAGES
from repo.mutants.faults_of_offers import FAULTS_OF_OFFERS
from repo.mutants.faults_of_orca import FAULTS_OF_ORCA
from repo.mutants.faults_of_peers import FAULTS_OF_PEERS
from repo.mutants.faults_of_states import FAULTS_OF_STATES
from repo.mutants.faults_of_streams import FAULTS_OF_STREAMS
from repo.mutants.faults_of_supervision import FAULTS_OF_SUPERVISION
from repo.mutants.faults_of_telemetry import FAULTS_OF_TELEMETRY
from repo.mutants.faults_of_the_api import FAULTS_OF_THE_API
from repo.mutants.faults_of_the_configuration import FAULTS_OF_THE_CONFIGURATION
from repo.mutants.faults_of_the_registry import FAULTS_OF_THE_REGISTRY
from repo.mutants.faults_of_the_sdk import FAULTS_OF_THE_SDK
from repo.mutants.faults_of_the_system import FAULTS_OF_THE_SYSTEM
from repo.mutants.faults_of_user_actors import FAULTS_OF_USER_ACTORS
from repo.mutants.faults_of_xds_calls import FAULTS_OF_XDS_CALLS
from repo.mutants.faults_of_xds_clients import FAULTS_OF_XDS_CLIENTS
from repo.mutants.faults_of_xds_resources import FAULTS_OF_XDS_RESOURCES

FAULTS = (
    *FAULTS_OF_MEMBERS,
    *FAULTS_OF_LOGS,
    *FAULTS_OF_HUNG_PATHS,
    *FAULTS_OF_SUPERVISION,
    *FAULTS_OF_THE_REGISTRY,
    *FAULTS_OF_THE_CONFIGURATION,
    *FAULTS_OF_THE_API,
    *FAULTS_OF_STREAMS,
    *FAULTS_OF_CHANGES_BY_PROGRAMS,
    *FAULTS_OF_ALERTS,
    *FAULTS_OF_FORMER_CONFIGURATIONS,
    *FAULTS_OF_CANARIES,
    *FAULTS_OF_LAUNCHES,
    *FAULTS_OF_OFFERS,
    *FAULTS_OF_ACTORS,
    *FAULTS_OF_HOSTS,
    *FAULTS_OF_PEERS,
    *FAULTS_OF_MESSAGES,
    *FAULTS_OF_DNS,
    *FAULTS_OF_ETCD,
    *FAULTS_OF_FOUNDING,
    *FAULTS_OF_JOBS,
    *FAULTS_OF_GUARDS,
    *FAULTS_OF_HISTORIES,
    *FAULTS_OF_STATES,
    *FAULTS_OF_THE_SDK,
    *FAULTS_OF_USER_ACTORS,
    *FAULTS_OF_COMMANDS,
    *FAULTS_OF_CLIENTS,
    *FAULTS_OF_ORCA,
    *FAULTS_OF_XDS_CALLS,
    *FAULTS_OF_XDS_CLIENTS,
    *FAULTS_OF_XDS_RESOURCES,
    *FAULTS_OF_THE_SYSTEM,
    *FAULTS_OF_TELEMETRY,
)
