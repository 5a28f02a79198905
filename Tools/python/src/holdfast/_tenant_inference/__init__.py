"""Infers how long a tenant lasts, for the programs that do not declare it with `tenant_scope`.

Before the commit, PostgreSQL does not tell SET from SET LOCAL, so this reads the statements of `apply` and the source
of the database's functions. That cannot be exact. It exists so that released programs keep working: do not teach it
further statements. A tenant outlasts its entry only if a recognised SET explains it. In doubt, it ends with its entry.
"""

from .batch import Inference, InferredScopeBatch

__all__ = ["Inference", "InferredScopeBatch"]
