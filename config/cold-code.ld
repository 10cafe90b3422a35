/* Linker script for the development binary (see build.rs). Linux maps 64 KiB of code around each page fault, so code
   that rarely runs becomes resident unless it is placed apart from the rest. */
SECTIONS {
  .text.cold : {
    /* Sorting of long slices, and rebalancing of large maps. */
    *(.text.*4core5slice4sort6stable9quicksort* .text.*4core5slice4sort6stable5drift*
      .text.*4core5slice4sort6stable5merge* .text.*4core5slice4sort6shared5pivot*
      .text.*sort4_stable* .text.*bidirectional_merge* .text.*small_sort_*)
    *(.text.*BalancingContext* .text.*5btree3fix*)
    /* Error reports, the decoding of structs from arrays, and the broker clients. */
    *(.text.*core..fmt..Debug* .text.*core..error..Error*)
    *(.text.*visit_seq*)
    *(.text.*lapin* .text.*async_nats* .text.*amq_protocol* .text.*rskafka*)
    /* RocksDB's error paths, and its initializers, which would touch each of its object files. */
    *(.text.unlikely._ZN7rocksdb* .text.unlikely)
    *(.text.startup .text.startup.* .text.*__static_initialization*)
  }
} INSERT AFTER .text;
