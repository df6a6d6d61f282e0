"""The storage account in which the host keeps what belongs to the app: checkpoints, locks, the status of timers."""

from azure.storage.blob.aio import ContainerClient

from .app_settings import AppSettings
from .errors import HostError

STORAGE = "AzureWebJobsStorage"
# Where the host keeps its own blobs (`HostContainerNames.Hosts` of the WebJobs SDK).
HOSTS_CONTAINER = "azure-webjobs-hosts"
# What `UseDevelopmentStorage=true` stands for; the checkpoint store's SDK does not know the short form.
AZURITE = (
    "DefaultEndpointsProtocol=http;AccountName=devstoreaccount1;"
    "AccountKey=Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==;"
    "BlobEndpoint=http://127.0.0.1:10000/devstoreaccount1;"
    "QueueEndpoint=http://127.0.0.1:10001/devstoreaccount1;"
)
# Seconds. Storage answers in milliseconds; whoever waits this long for an answer waits in vain.
STORAGE_DEADLINE = 10.0
# Seconds before the SDK's first retry; with its own 15 a short outage of storage would stop reading for a minute.
STORAGE_BACKOFF = 1


def storage_connection(settings: AppSettings, purpose: str, name: str = STORAGE) -> str:
    """The account's connection string; `purpose` says in the error what it would be for.

    Raises HostError when the setting is missing.
    """
    text = settings.connection(name)
    if not text:
        raise HostError(f"{purpose} needs storage: set the app setting {name} to a connection string")
    return AZURITE if text.lower().rstrip(";") == "usedevelopmentstorage=true" else text


def hosts_container(settings: AppSettings, purpose: str) -> ContainerClient:
    """A client for the host's own container, which need not exist yet; close it after use.

    Raises HostError when the setting is missing or is no connection string.
    """
    try:
        return ContainerClient.from_connection_string(
            storage_connection(settings, purpose),
            HOSTS_CONTAINER,
            connection_timeout=STORAGE_DEADLINE,
            read_timeout=STORAGE_DEADLINE,
            initial_backoff=STORAGE_BACKOFF,
        )
    except ValueError as error:
        raise HostError(f"the app setting {STORAGE} is no storage connection string: {error}") from error
